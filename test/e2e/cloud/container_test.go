package cloud_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// TestInAContainer builds the image of `make image` with Debian's dockerd, and runs it as the install guide does.
func TestInAContainer(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	if _, err := tl.DockerVersion(t.Context()); err != nil {
		need.Missing(t, "%v", err)
	}
	if _, err := os.Stat(filepath.Join(tl.Root, "bin", "shoal-restic")); err != nil {
		need.Missing(t, "%v (run make host-programs)", err)
	}

	h := dockerHost{tl}
	h.startDaemon()
	h.buildImage()

	h.run("! docker run --rm shoal", "docker run --privileged")
	// Without NET_ADMIN, the kernel refuses Shoal's interfaces and rules, as a kernel without them would.
	h.run("! docker run --rm --cap-add SYS_ADMIN --security-opt apparmor=unconfined shoal",
		"cannot run Shoal", "rules: ")

	h.run(`docker run -dit --name shoal --privileged -p 127.0.0.1:8080:8080 -p 127.0.0.1:9000:9000 shoal \
		--disk-full 0 --disk-cleanup 0 --registry-mirror http://` + lab.Registry + " --insecure-registry " + lab.Registry)
	h.checkConsole(1)
	t.Log(h.run("docker logs shoal", "The site is at http://127.0.0.1:8080"))
	h.awaitSite("docker exec -it shoal sh")

	h.run(`docker exec shoal sh -c 'cd examples/quickstart && sed -i "s/<h1>/&Changed: /" page.sh && shoal deploy'`)
	h.awaitSite("Changed: Hello")

	h.run("docker exec shoal shoal run -d --name limited -m 64m --device /dev/zero:/dev/z busybox sleep 1000")
	h.run("docker exec shoal shoal stats --no-stream limited", "/ 64MiB")
	h.run("docker exec shoal shoal info", "Fallback to runc: ")
	t.Log(h.run("docker exec shoal shoal doctor || true", "ran with shoal-runc", "falls back to runc for "))

	// Another container takes the address, so that the swarm comes back at a new one.
	h.run("docker stop -t 60 shoal && docker inspect -f 'code {{.State.ExitCode}}' shoal", "code 0")
	h.run("docker run -d --name other busybox sleep 1000 && docker start shoal")
	h.checkConsole(2)
	h.awaitSite("Changed: Hello")
	h.run(`docker rm -fv shoal other && test -z "$(docker volume ls -q)"`)
}

// dockerHost is the lab's first host, as the computer of somebody who has Docker.
type dockerHost struct{ *e2e.TestLab }

func (h dockerHost) client() string {
	return "bin/docker/usr/bin/docker -H unix://" + h.Host(1).DockerSocket()
}

func (h dockerHost) startDaemon() {
	var flags []string
	if has, _ := unix.PrctlRetInt(unix.PR_CAPBSET_READ, unix.CAP_SYS_RESOURCE, 0, 0, 0); has != 1 {
		runtime := filepath.Join(h.Root, "test/e2e/cloud/testdata/runc-fewer-caps")
		flags = []string{"--add-runtime", "fewer=" + runtime, "--default-runtime", "fewer"}
	}
	h.Check(h.StartDockerWith(h.T.Context(), 1, flags...))
}

func (h dockerHost) buildImage() {
	cmd := exec.CommandContext(h.T.Context(), "sh", "-c", "sh dist/image/build.sh bin bin "+h.client())
	cmd.Dir = h.Root
	if out, err := cmd.CombinedOutput(); err != nil {
		h.T.Fatalf("building the image: %v\n%s", err, out)
	}
}

// try runs a script on the host, and returns an error unless it succeeds and prints all words.
func (h dockerHost) try(ctx context.Context, script string, words ...string) (string, error) {
	out, err := h.Command(ctx, 1, "sh", "-c", "docker() { "+h.client()+` "$@"; }; `+script).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", script, err, out)
	}

	for _, word := range words {
		if !strings.Contains(string(out), word) {
			return "", fmt.Errorf("%s: want %q, got:\n%s", script, word, out)
		}
	}
	return string(out), nil
}

func (h dockerHost) run(script string, words ...string) string {
	h.T.Helper()
	ctx, cancel := context.WithTimeout(h.T.Context(), 5*time.Minute)
	defer cancel()

	out, err := h.try(ctx, script, words...)
	h.Check(err)
	return out
}

func (h dockerHost) awaitSite(text string) {
	h.T.Helper()
	h.WaitFor(3*time.Minute, "the site says "+text, func(ctx context.Context) error {
		_, err := h.try(ctx, "curl -fsSm10 http://127.0.0.1:8080", text)
		return err
	})
}

var containerConsoleLink = regexp.MustCompile(`http://127\.0\.0\.1:9000/#key=(\w+)\s`)

// checkConsole waits for the link of the container's nth start, and signs in with it.
func (h dockerHost) checkConsole(nth int) {
	h.T.Helper()
	var links [][]string
	h.WaitFor(5*time.Minute, "the container prints a link", func(ctx context.Context) error {
		logs, err := h.try(ctx, "docker inspect -f 'is {{.State.Status}}' shoal && docker logs shoal", "is running")
		if err != nil {
			return lab.GiveUp(err)
		}

		links = containerConsoleLink.FindAllStringSubmatch(logs, -1)
		if len(links) < nth {
			return fmt.Errorf("it has printed:\n%s", logs)
		}
		return nil
	})

	const call = "curl -fsS http://127.0.0.1:9000/api/"
	h.run("! "+call+"views/status", "401")

	var session struct{ Token string }
	response := h.run(fmt.Sprintf(`%ssession -d '{"Key": %q}'`, call, links[nth-1][1]))
	h.Check(json.Unmarshal([]byte(response), &session))
	h.run(call + "views/status -H 'Authorization: Bearer " + session.Token + "'")
}
