package deploy_test

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestDeploysSurviveTheRegistry deploys to a worker while the registry limits requests, lacks a tag, is slow and is
// down.
func TestDeploysSurviveTheRegistry(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)

	f, image := tl.NewFolder(), lab.Registry+"/outage"
	for _, tag := range []string{"1", "2"} {
		f.Write("Dockerfile", fmt.Sprintf("FROM busybox\nRUN echo %s >/version\nVOLUME /data\n"+
			"STOPSIGNAL SIGKILL\nCMD [\"sleep\", \"infinity\"]\n", tag))
		tl.CLI(1, "build", "--quiet", "-t", image+":"+tag, f.WorkDir)
		tl.CLI(1, "push", image+":"+tag)
	}
	tl.CLI(1, "rmi", image+":1") // the manager keeps the other, so that its lookup needs no blob

	setFault := func(fault lab.RegistryFault) {
		_, err := tl.SetRegistryFault(t.Context(), "outage", fault)
		tl.Check(err)
	}
	deploy := func(source string, wantSuccess bool, want string, flags ...string) string {
		t.Helper()
		f.Write("compose.yaml", "services: {db: {"+source+", deploy: {update_config: {monitor: 100ms}, "+
			"placement: {constraints: [node.role==worker]}}}}")

		args := append([]string{"deploy", "-p", "shop", "-f", filepath.Join(f.WorkDir, "compose.yaml")}, flags...)
		cmd := exec.CommandContext(t.Context(), filepath.Join(tl.Root, "bin/shoal"), args...)
		cmd.Env = []string{"HOME=" + t.TempDir(), "SHOAL_HOST=unix://" + tl.Host(1).Socket}

		out, err := cmd.CombinedOutput()
		t.Logf("%s %s:\n%s", source, flags, out)
		if (err == nil) != wantSuccess || !strings.Contains(strings.Join(strings.Fields(string(out)), " "), want) {
			t.Fatalf("got the error %v, want success=%t and %q", err, wantSuccess, want)
		}
		return string(out)
	}
	tagged := func(tag string) string { return fmt.Sprintf("image: '%s:%s'", image, tag) }
	wantNoChange := func(step func()) {
		t.Helper()
		before := tl.CLI(1, "stack", "ps", "--format", "{{.ID}} {{.DesiredState}}", "shop")
		step()
		if got := tl.CLI(1, "stack", "ps", "--format", "{{.ID}} {{.DesiredState}}", "shop"); got != before {
			t.Fatalf("got the tasks\n%s\nwant\n%s", got, before)
		}
	}

	// Every lookup is refused, so only the node can tell of the VOLUME.
	setFault(lab.RegistryFault{Status: http.StatusTooManyRequests})
	deploy(tagged("1"), true, "the registry answered 429", "--detach")
	setFault(lab.RegistryFault{})
	tl.WaitOutput(1, "shop_db.{{.Task.Slot}}.data", "service", "inspect", "shop_db")
	tl.WaitOutput(1, image+":1@sha256:", "service", "inspect", "shop_db")
	tl.WaitOutput(1, "kept", "exec", "shop_db.1", "sh", "-c", "echo kept | tee /data/row")

	wantNoChange(func() {
		if out := deploy(tagged("11"), false, "manifest unknown"); strings.Contains(out, "WARNING") {
			t.Error("got a warning, want only the registry's answer")
		}

		setFault(lab.RegistryFault{Delay: time.Hour, OnlyBlobs: true})
		deploy(tagged("2"), false, "timed out", "--timeout", "2s")
	})
	setFault(lab.RegistryFault{})
	tl.WaitOutput(1, "2\nkept", "exec", "shop_db.1", "cat", "/version", "/data/row")

	wantNoChange(func() {
		setFault(lab.RegistryFault{Status: http.StatusServiceUnavailable})
		deploy(tagged("2"), true, "keeps its current image", "--pull")
	})

	setFault(lab.RegistryFault{})
	f.Write("Dockerfile", "FROM "+image+":1\nCOPY version /\n")
	f.Write("version", "3")
	deploy("build: .", true, "is live")

	setFault(lab.RegistryFault{Status: http.StatusServiceUnavailable})
	f.Write("version", "4")
	deploy("build: .", false, "503", "--pull")
	deploy("build: .", true, "using the cached base image")
	tl.WaitOutput(1, "4kept", "exec", "shop_db.1", "cat", "/version", "/data/row")

	setFault(lab.RegistryFault{})
	f.Write(".dockerignore", "version")
	deploy("build: .", false, "not found")
}
