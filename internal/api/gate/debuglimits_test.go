package gate_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestDebugTakesNoImageOfAnotherStacksLogin(t *testing.T) {
	f := newFixture(t)
	f.swarm.Put(&cluster.RegistryLogin{Spec: cluster.RegistryLoginSpec{Prefix: "docker.io/secret", Stack: "blog"}})

	for _, request := range []string{
		`POST /containers/create {"Image": "secret/web:1"}`,
		`POST /images/create?fromImage=secret/web&tag=1`,
	} {
		if status, _ := f.call(operator, request, shoalapi.HeaderDebug, "web-container"); status < 400 {
			t.Errorf("%s: got status %d after the requests %v, want a refusal", request, status, f.passed)
		}
	}
}

func TestDebugHasTheLimitsOfItsTaskAndPolicy(t *testing.T) {
	const create = `POST /containers/create {"Image": "tools"}`
	f := newFixture(t)
	task := newTask("capped", "shop_web")
	task.Slot = 2
	task.Spec.Resources = &swarm.ResourceRequirements{Limits: &swarm.Limit{MemoryBytes: 64 << 20, NanoCPUs: 1e8}}
	f.swarm.Put(task, &cluster.Policy{Spec: cluster.PolicySpec{
		Stacks:  "shop",
		Default: cluster.Amounts{Pids: 50, MemoryBytes: 8 << 20},
		Total:   cluster.Amounts{MemoryBytes: 100 << 20},
	}})
	f.mustPass(operator, create, shoalapi.HeaderDebug, "capped-container")

	var got string
	for _, p := range f.passed {
		var c container.CreateRequest
		if p.URL.Path == "/containers/create" && json.Unmarshal([]byte(p.body), &c) == nil {
			h := c.HostConfig
			got = fmt.Sprint(h.Memory>>20, h.MemorySwap>>20, h.NanoCPUs, *h.PidsLimit)
		}
	}
	if want := "64 64 100000000 50"; got != want {
		t.Errorf("got the limits %q, want %q", got, want)
	}

	f.answers["/containers/json"] = `[{"Names": ["/shoal-debug-capped-x"], "State": "running"}]`
	_, body := f.call(operator, create, shoalapi.HeaderDebug, "capped-container")
	if !strings.Contains(body, "exceeds") {
		t.Errorf("a second one got %s, want the policy's total", body)
	}
}
