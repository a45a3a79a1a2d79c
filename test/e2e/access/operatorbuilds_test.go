package access_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// buildingLab has a token for the operator of each of the stacks shop and blog.
type buildingLab struct {
	*e2e.TestLab
	tokens map[string]string
}

// TestAnOperatorBuilds deploys from outside with a token, on a builder that holds another stack's images and cache.
func TestAnOperatorBuilds(t *testing.T) {
	b := &buildingLab{e2e.NewLab(t, 2), map[string]string{}}
	b.CreateSwarm(2, 2)
	for _, stack := range []string{"shop", "blog"} {
		b.tokens[stack] = b.CreateToken(1, stack, "operator:"+stack)
	}

	b.deployWithFiles()
	b.keepCachesApart()
	b.buildFromContexts()
	b.keepCachedBasesApart()
	b.refuseOthersImages()
	b.removeTokenInABuild()
}

// deployCommand returns the deploy of one service with this Dockerfile and further keys, by the stack's operator.
func (b *buildingLab) deployCommand(stack, dockerfile, keys string) *exec.Cmd {
	dir := b.T.TempDir()
	for name, text := range map[string]string{
		"compose.yaml": fmt.Sprintf("name: %s\nservices: {web: {%s}}\nsecrets: {s: {environment: S}}", stack, keys),
		"Dockerfile":   dockerfile,
		"page":         "hello",
	} {
		b.Check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}

	ctx, cancel := context.WithTimeout(b.T.Context(), 3*time.Minute)
	b.T.Cleanup(cancel)
	cmd := b.Command(ctx, 0, filepath.Join(b.Root, "bin", "shoal"), "deploy")
	cmd.Dir = dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "S=" + stack, "SHOAL_TOKEN=" + b.tokens[stack]}
	return cmd
}

// wantDeploy checks that a deploy fails with a text, or succeeds if that is "". It returns what was printed.
func (b *buildingLab) wantDeploy(stack, dockerfile, keys, failure string) string {
	b.T.Helper()
	out, err := b.deployCommand(stack, dockerfile, keys).CombinedOutput()
	if (err == nil) != (failure == "") || !strings.Contains(strings.Join(strings.Fields(string(out)), " "), failure) {
		b.T.Fatalf("%q: got %v and %s, want the failure %q", dockerfile, err, out, failure)
	}
	return string(out)
}

const buildOnly = "build: {secrets: [s]}, deploy: {replicas: 0}"

func (b *buildingLab) deployWithFiles() {
	const (
		dockerfile = "# syntax=docker/dockerfile:1\nFROM busybox\nCOPY page /built\nSTOPSIGNAL SIGKILL"
		keys       = "build: ., command: sleep 600, volumes: ['./page:/bound:ro']"
	)
	b.wantDeploy("shop", dockerfile, keys, "")
	if got := b.CLI(1, "exec", "shop_web.1", "cat", "/built", "/bound"); got != "hellohello" {
		b.T.Errorf("the task has %q, want the page twice", got)
	}
	if out := b.wantDeploy("shop", dockerfile, keys, ""); strings.Contains(out, "Building") {
		b.T.Errorf("the same files were built again: %s", out)
	}

	entry := regexp.MustCompile(`token:shop +token +build image swarm.alt/shop/web: on node`)
	if got := b.CLI(1, "console", "activity"); !entry.MatchString(got) {
		b.T.Errorf("the activity lacks the build: %s", got)
	}
}

func (b *buildingLab) buildFromContexts() {
	const keys = `deploy: {replicas: 0}, build: {additional_contexts: {here: ., box: "docker-image://busybox"}}`
	b.wantDeploy("shop", "FROM box\nCOPY --from=here page /\nRUN grep hello /page", keys, "")
}

// keepCachesApart runs one step for both stacks. With a shared cache, the second would get the first one's result.
func (b *buildingLab) keepCachesApart() {
	const dockerfile = `FROM busybox
RUN --mount=type=secret,id=s --mount=type=cache,target=/c cat /run/secrets/s >>/c/seen && echo seen=$(cat /c/seen).`
	for _, stack := range []string{"blog", "shop"} {
		if out := b.wantDeploy(stack, dockerfile, buildOnly, ""); !strings.Contains(out, "seen="+stack+".") {
			b.T.Errorf("the step of %s printed %s, want only its own secret", stack, out)
		}
	}
}

// keepCachedBasesApart builds while the registry is down, from a base that it has served to only one of the stacks.
func (b *buildingLab) keepCachedBasesApart() {
	const dockerfile = "FROM " + lab.Registry + "/busybox\nCOPY page /"
	b.CLI(1, "node", "update", "--label-add", "shoal.builder=true", b.Host(1).Name)
	defer b.CLI(1, "node", "update", "--label-rm", "shoal.builder", b.Host(1).Name)
	b.wantDeploy("shop", dockerfile+"first", buildOnly, "")

	_, err := b.SetRegistryFault(b.T.Context(), "busybox", lab.RegistryFault{Status: http.StatusServiceUnavailable})
	b.Check(err)
	if out := b.wantDeploy("shop", dockerfile+"second", buildOnly, ""); !strings.Contains(out, "cached base") {
		b.T.Errorf("got %s, want a warning about the cached base", out)
	}
	b.wantDeploy("blog", dockerfile+"second", buildOnly, "503")

	_, err = b.SetRegistryFault(b.T.Context(), "busybox", lab.RegistryFault{})
	b.Check(err)
}

func (b *buildingLab) refuseOthersImages() {
	blogs := b.CLI(1, "service", "inspect", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", "blog_web")
	_, digest, _ := strings.Cut(blogs, "@")
	for n := 1; n <= 2; n++ {
		b.CLI(n, "pull", blogs)
		b.CLI(n, "tag", blogs, "private:1")
	}

	for dockerfile, want := range map[string]string{
		"FROM " + blogs:  "from the swarm",
		"FROM private:1": "private",
		"FROM busybox\nCOPY --from=busybox@" + digest + " / /": "not found",
		"FROM busybox\nRUN --network=host true":                "RUN --network=host needs an admin",
	} {
		b.wantDeploy("shop", dockerfile, buildOnly, want)
	}

	b.wantDeploy("shop", "FROM busybox", "build: {network: host}", `needs an admin: the network "host"`)
	b.wantDeploy("shop", "", "image: "+blogs, "swarm.alt/blog/web")
}

func (b *buildingLab) removeTokenInABuild() {
	cmd := b.deployCommand("shop", "FROM busybox\nRUN echo began && sleep 600", buildOnly)
	out, err := cmd.StdoutPipe()
	b.Check(err)
	cmd.Stderr = cmd.Stdout
	b.Check(cmd.Start())

	for lines := bufio.NewScanner(out); lines.Scan() && !strings.HasSuffix(lines.Text(), "began"); {
		b.T.Log(lines.Text())
	}

	b.CLI(2, "token", "rm", "shop")
	removed := time.Now()
	rest, _ := io.ReadAll(out)
	b.T.Logf("the deploy ended %s after the token: %s", time.Since(removed).Round(time.Millisecond), rest)
	if cmd.Wait() == nil {
		b.T.Error("the deploy succeeded")
	}

	// A node builds one image at a time, so this shows that the step has ended too.
	b.wantDeploy("blog", "FROM busybox\nRUN true", buildOnly, "")
}
