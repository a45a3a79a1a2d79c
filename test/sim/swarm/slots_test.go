//go:build !race

package swarm

import (
	"fmt"
	"maps"
	"net/http"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// moby/moby#48484, #36111 and #39130: a service that is pinned to a node and slow to stop never runs twice, and keeps
// its container if only the node's link or daemon was away.
func TestOneTaskPerSlot(t *testing.T) {
	for name, mode := range map[string]swarm.ServiceMode{
		"replicated": {Replicated: &swarm.ReplicatedService{}},
		"global":     {Global: &swarm.GlobalService{}},
	} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, 1, 1, func(t *testing.T, w *world) { disturbPinnedService(t, w, mode) })
		})
	}
}

func disturbPinnedService(t *testing.T, w *world, mode swarm.ServiceMode) {
	manager, worker := &client{t, w, w.hosts[0]}, w.hosts[1]
	spec := serviceSpec("db", "", 1)
	spec.Mode = mode
	spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.role==worker"}}
	spec.TaskTemplate.ContainerSpec.Args = []string{"stubborn; sleep"}
	spec.TaskTemplate.ContainerSpec.StopGracePeriod = new(100 * time.Second)
	spec.TaskTemplate.RestartPolicy.MaxAttempts = new(uint64(1))

	update := func() {
		var s swarm.Service
		manager.decode(manager.mustRequest(http.MethodGet, "/services/db", nil), &s)
		s.Spec.TaskTemplate.ForceUpdate++
		manager.mustRequest(http.MethodPost, fmt.Sprint("/services/db/update?version=", s.Version.Index), s.Spec)
	}
	cutLink := func() { w.cutFor(15*time.Second, []path{{manager.host.ip, worker.ip}, {worker.ip, manager.host.ip}}) }
	restartContainer := func() {
		for _, id := range w.containers() {
			(&client{t, w, worker}).mustRequest(http.MethodPost, "/containers/"+id+"/restart?t=0", nil)
		}
	}

	for _, step := range []struct {
		name string
		do   func()
		kept bool
	}{
		{"creation", func() { manager.mustRequest(http.MethodPost, "/services/create", spec) }, false},
		{"link cut", cutLink, true},
		{"daemon away", func() { w.downFor(15*time.Second, false, worker) }, true},
		{"update", update, false},
		{"update during a cut", func() { time.AfterFunc(10*time.Second, update); cutLink() }, false},
		{"container restart", restartContainer, false},
		{"reboot", func() { w.downFor(15*time.Second, true, worker) }, false},
	} {
		before := w.containers()
		step.do()
		for range 130 {
			advanceTime(time.Second)
			w.checkSlots(worker)
		}

		if after := w.containers(); len(after) != 1 || maps.Equal(before, after) != step.kept {
			t.Errorf("%s: tasks ran %v and now %v", step.name, before, after)
		}
	}
}
