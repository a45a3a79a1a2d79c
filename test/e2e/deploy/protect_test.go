package deploy_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

// TestProductionBesideStaging runs two stacks of one file on a shared network, and protects one of them.
func TestProductionBesideStaging(t *testing.T) {
	const compose = `version: "3.8"
services:
  api:
    image: busybox
    command: sh -c 'echo %s >/data/index.html; exec httpd -f -h /data'
    networks: [default, backend]
    volumes: [%s:/data, uploads:/uploads]
    secrets: [key]
    stop_grace_period: 0s
    deploy: {update_config: {monitor: 1s}}
networks: {backend: {external: true}}
volumes: {data: {}, other: {}, uploads: {}}
secrets: {key: {file: %s}}
`
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	tl.CLI(1, "network", "create", "-d", "overlay", "backend")
	key := tl.WriteTempFile("one")
	file := func(stack, volume, key string) string {
		return tl.WriteTempFile(fmt.Sprintf(compose, stack, volume, key))
	}

	stacks := []string{"shop", "staging"}
	for _, stack := range stacks {
		tl.CLI(1, "deploy", "-p", stack, "-f", file(stack, "data", key))
	}
	for _, stack := range stacks {
		got := tl.CLI(1, "exec", stack+"_api.1", "sh", "-c", "for i in $(seq 20); do wget -qO- api; done")
		if strings.Count(got, stack) != 20 {
			t.Errorf("%s got the answers %q, want 20 of its own", stack, got)
		}
	}

	scrub := "api=" + tl.WriteTempFile("true")
	tl.CLI(1, "stack", "previews", "shop", "--scrub", scrub)
	rehearse := []string{"deploy", "--rehearse", "-p", "shop", "-f", file("shop", "other", key)}
	tl.WantRefusal(1, []string{"in a real deploy", "no service mounts the copy"}, rehearse...)

	tl.CLI(1, "stack", "protect", "shop")
	tl.WantRefusal(1, []string{"stack shop is protected", "--allow data"}, rehearse...)

	docker, err := exec.LookPath("docker")
	if err != nil {
		t.Log("Docker's client is not installed")
		return
	}
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"stack", "rm", "shop"}, "protected"},
		{[]string{"stack", "deploy", "-c", file("shop", "other", key), "shop"}, "protected"},
		{[]string{"stack", "deploy", "-c", file("shop", "data", tl.WriteTempFile("two")), "shop"}, "secret rotate"},
	} {
		cmd := exec.CommandContext(t.Context(), docker, c.args...)
		cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+tl.Host(1).Socket, "DOCKER_CONFIG="+t.TempDir())
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), c.want) {
			t.Errorf("docker %s: got %v, want a refusal with %q:\n%s", c.args, err, c.want, out)
		}
	}
	tl.CLI(1, "stack", "diff", "shop")
}
