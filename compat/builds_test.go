package compat

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestBuildx builds images with Compose and with the stock client's buildx plugin, which talks to BuildKit directly.
func TestBuildx(t *testing.T) {
	t.Parallel()
	l := openLab(t)
	docker, plugin, compose := requireClient(t, l, "docker"), requireClient(t, l,
		"docker-buildx"), requireClient(t, l, "compose")
	s := startSolo(t, l, nil)
	home := t.TempDir()
	plugins := filepath.Join(home, ".docker", "cli-plugins")
	if err := os.MkdirAll(plugins, 0o700); err != nil {
		t.Fatal(err)
	}

	if err := os.Symlink(plugin, filepath.Join(plugins, "docker-buildx")); err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	for name, text := range map[string]string{
		"key": "sesame",
		"Dockerfile": `FROM busybox AS tried
RUN --mount=type=secret,id=key cat /run/secrets/key > /key
RUN --mount=type=cache,target=/cache echo more >> /cache/lines && cp /cache/lines /lines
RUN --network=none ls /sys/class/net > /nets
FROM scratch AS files
COPY --from=tried /key /lines /nets /
FROM busybox
COPY --from=files / /files/
CMD cat /files/key /files/nets
`,
		"compose.yml": "services:\n  app:\n    build: {context: ., secrets: [key]}\nsecrets:\n  key: {file: key}\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	run := func(program string, args ...string) string {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		args = s.Command(append([]string{program}, args...)...)
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+s.Socket, "HOME="+home, "BUILDKIT_PROGRESS=plain")
		cmd.WaitDelay = time.Second
		var output bytes.Buffer
		cmd.Stdout, cmd.Stderr = &output, &output
		if err := cmd.Run(); err != nil {
			t.Fatalf("%v: %v\n%s", args, err, &output)
		}

		return output.String()
	}

	mustDocker(t, s, "pull", "busybox")
	run(docker, "build", "-t", "made:1", "--secret", "id=key,src="+filepath.Join(dir, "key"), dir)
	if got := run(docker, "run", "--rm", "made:1"); got != "sesamelo\n" {
		t.Errorf("the image prints %q", got)
	}

	got := run(docker, "build", "-t", "made:2", "--secret", "id=key,src="+filepath.Join(dir, "key"), dir)
	if strings.Count(got, "CACHED") < 4 {
		t.Errorf("the second build did not use the cache:\n%s", got)
	}

	out := filepath.Join(dir, "out")
	run(docker, "buildx", "build", "--target", "files",
		"--secret", "id=key,src="+filepath.Join(dir, "key"), "-o", out, dir)
	if data, err := os.ReadFile(filepath.Join(out, "key")); string(data) != "sesame" {
		t.Errorf("build output = %q, %v", data, err)
	}

	run(compose, "-p", "app", "-f", filepath.Join(dir, "compose.yml"), "build")
	if got := run(docker, "run", "--rm", "app-app"); got != "sesamelo\n" {
		t.Errorf("the image built by Compose prints %q", got)
	}

	if got := run(docker, "builder", "prune", "-af"); !strings.Contains(got, "Total") {
		t.Errorf("prune: %s", got)
	}

	if got := mustDocker(t, s, "system", "df", "--format", "{{.Type}} {{.TotalCount}}"); !strings.Contains(got, "Build Cache 0") {
		t.Errorf("left after prune: %s", got)
	}
}
