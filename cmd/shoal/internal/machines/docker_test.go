package machines

import (
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/internal/setup"
)

func TestArgumentsGoBeforeDocker(t *testing.T) {
	for arg, want := range map[string]string{
		"a":                     "manager 192.0.2.1 2378",
		"a,role=worker":         "worker 192.0.2.1 2378",
		"a,addr=eth1":           "manager eth1 2378",
		"a,addr=192.0.2.2:2377": "manager 192.0.2.2 2377",
	} {
		parsed, err := parseTarget(arg)
		if err != nil {
			t.Fatal(err)
		}

		m := &machine{target: parsed}
		m.facts.Docker = &setup.DockerNode{Role: swarm.NodeRoleManager, Addr: "192.0.2.1"}
		m.followDocker()
		if got := fmt.Sprintf("%s %s %d", m.role, m.addr, m.port); got != want || m.followDocker() {
			t.Errorf("%s: got %s, want %s at once", arg, got, want)
		}
	}
}
