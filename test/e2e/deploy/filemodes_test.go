package deploy_test

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

const modesProject = `x-shoal-permissions:
  ./src/storage: {mode: "0777"}
services:
  app.v1:
    image: busybox
    init: true
    command: sleep 600
    volumes: [./server.key:/s.key:ro, ./src:/src, ./record:/record, ./cfg:/cfg, ./acme.json:/acme.json,
      "${PWD}/never-created:/var", "${PWD}/testdata:/node:ro"]
  reader:
    build: .
    init: true
    command: sleep 600
    depends_on: [app.v1]
    volumes: [./token:/token:ro]
  broken: {image: "${UNSET:?}", volumes: [./local:/local]}
`

// TestModesAndOwners deploys a part of a project whose files have their own permissions. One service has a dot in its
// name, and one that is not asked for is invalid.
func TestModesAndOwners(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)

	p := filesProject{tl, t.TempDir()}
	p.write("compose.yaml", modesProject)
	p.write("Dockerfile", "FROM busybox\nRUN echo app:x:7:8::/:/bin/sh >>/etc/passwd\nUSER app")
	p.Check(exec.Command("sh", "-ec", `cd "$0"; umask 022; chmod 644 compose.yaml
		mkdir -p src/storage record cfg local; touch acme.json src/storage/a local/a; echo key | tee token >server.key
		chmod 600 token server.key acme.json; chmod 777 record; chown 999:999 server.key; chown 1000:1000 cfg
		git init --quiet; git add src`, p.dir).Run())

	compose := func(args ...string) string {
		return p.CLI(1, append([]string{"compose", "-p", "s", "-f", filepath.Join(p.dir, "compose.yaml")}, args...)...)
	}
	t.Log(compose("up", "-d", "--dry-run", "reader"))
	t.Log(compose("up", "-d", "reader"))

	got := compose("exec", "app.v1", "sh", "-ec",
		"echo >/acme.json; stat -c '%n %a %u' /s.key /src/storage /record /cfg /acme.json; ls /var")
	if want := "/s.key 600 999\n/src/storage 777 0\n/record 777 0\n/cfg 755 1000\n/acme.json 600 0"; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if got := compose("exec", "reader", "stat", "-c", "%a %u", "/token"); got != "600 7" {
		t.Errorf("the deploying user's file has %q, want 600 and the image's user", got)
	}

	const mounts = "{{range .Spec.TaskTemplate.ContainerSpec.Mounts}}{{.Target}}={{.Type}} {{end}}"
	got = p.CLI(1, "service", "inspect", "-f", mounts, "s_app.v1")
	if !strings.Contains(got, "/var=volume") || !strings.Contains(got, "/node=bind") {
		t.Errorf("got the mounts %s, want a bind only of the path that the nodes have", got)
	}

	p.WaitFor(time.Minute, "the dotted name resolves", func(context.Context) error {
		_, err := p.TryCLI(1, "exec", "s_reader.1", "nslookup", "-type=a", "app.v1")
		return err
	})

	before := p.WaitRunning(1, "s_app.v1", 1, time.Minute)[0].ID
	compose("up", "-d", "reader")
	if after := p.WaitRunning(1, "s_app.v1", 1, time.Minute)[0].ID; after != before {
		t.Errorf("an unchanged folder replaced task %s by %s", before, after)
	}

	for _, command := range []string{"logs", "ps", "top", "images", "restart", "stop", "start"} {
		compose(command, "app.v1")
	}
	compose("cp", "app.v1:/s.key", t.TempDir())
	compose("run", "--rm", "app.v1", "true")
	compose("kill", "app.v1")
	compose("down", "-v", "--yes")
}
