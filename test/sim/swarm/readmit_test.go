//go:build !race

package swarm

import (
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// Two workers are off until their certificates have expired. One is removed meanwhile, and the other has a volume.
func TestExpiredWorkerReturnsOnlyWhenReadmitted(t *testing.T) {
	runScenarioWith(t, runOptions{CertValidity: time.Hour, Volumes: true}, 3, 2, func(t *testing.T, w *world) {
		worker, removed := w.hosts[3], w.hosts[4]
		spec := serviceSpec("db", "db", 1)
		spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id==" + worker.id()}}
		spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "db", Target: "/db"}}
		w.retryRequest(t, http.MethodPost, "/services/create", spec, worker, removed)
		advanceTime(time.Minute)
		if err := os.WriteFile(filepath.Join(worker.dataDir("db"), "row"), nil, 0o600); err != nil {
			t.Fatal(err)
		}

		worker.crash(true)
		removed.crash(true)
		advanceTime(30 * time.Second)
		w.downFor(25*time.Hour, true, w.hosts[:3]...)
		worker.start()
		removed.start()
		advanceTime(time.Minute)
		c := newChat(t, w)
		w.retryRequest(t, http.MethodDelete, "/nodes/"+removed.id()+"?force=1", nil, worker, removed)
		advanceTime(3 * time.Minute)

		expectAfter := func(r cluster.Readmission, want swarm.NodeState) (n swarm.Node) {
			t.Helper()
			w.updateNode(worker, func(s *swarm.NodeSpec) { s.Labels = map[string]string{cluster.LabelReadmit: r.String()} })
			advanceTime(90 * time.Second)
			if err := w.hosts[0].get(t.Context(), "/nodes/"+worker.id(), &n); err != nil || n.Status.State != want {
				t.Fatalf("with the readmission %s the worker is %s, want %s: %v", r, n.Status.State, want, err)
			}
			return n
		}

		later := time.Now().Add(time.Hour)
		expectAfter(cluster.Readmission{Until: time.Now().Add(-time.Minute)}, swarm.NodeStateDown)
		expectAfter(cluster.Readmission{Until: later, From: netip.MustParseAddr("192.0.2.1")}, swarm.NodeStateDown)
		n := expectAfter(cluster.Readmission{Until: later}, swarm.NodeStateReady)
		if len(n.Spec.Labels) > 0 {
			t.Errorf("the readmission can be used again: %v", n.Spec.Labels)
		}
		c.expect(t, 1, "run 'shoal node readmit "+n.Description.Hostname+"'")

		_, err := os.Stat(filepath.Join(worker.dataDir("db"), "row"))
		if tasks := len(worker.runningTasks()); err != nil || tasks != 1 {
			t.Errorf("the worker runs %d tasks, want 1 with its data: %v", tasks, err)
		}

		var info struct{ Swarm swarm.Info }
		err = removed.get(t.Context(), "/info", &info)
		if err != nil || info.Swarm.LocalNodeState != swarm.LocalNodeStateError {
			t.Errorf("the removed worker is %s, want it refused: %v", info.Swarm.LocalNodeState, err)
		}
	})
}
