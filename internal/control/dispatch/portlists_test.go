package dispatch_test

import (
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
)

// openWithLists opens the session of a node with the edge and a host-mode port, whose list is newer than its task.
func openWithLists(t *testing.T, level int) (*world, *cluster.Service, *stream) {
	ports := []swarm.PortConfig{{Protocol: "tcp", PublishedPort: 22, PublishMode: swarm.PortConfigPublishModeHost}}
	git := &cluster.Service{}
	git.ID, git.Spec.Name = "git", "git"
	git.Spec.Labels = map[string]string{cluster.LabelPublishFrom: "private"}
	git.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: ports}

	listed, limited := newTask("listed", "n1", 1), newTask("limited", "n1", 2)
	listed.ServiceID, listed.HostPorts = git.ID, ports
	limited.Labels = map[string]string{cluster.LabelEgress: "none"}

	w := newWorld(t, "m1", "n1")
	edge := cluster.EdgeSpec{Constraints: []string{"node.id==n1"}, From: "cloudflare"}
	w.create(git, listed, limited, &cluster.Edge{Enabled: true, Spec: edge})

	// The node's record has the highest level when the second session begins.
	leader := w.startLeader()
	var worker *stream
	for _, level := range []int{cluster.Level, level} {
		var err error
		worker, err = openSession(t, w.dial(leader, "n1"), protocol.SessionRequest{Level: level})
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
	}

	return w, git, worker
}

func TestAHostPortKeepsItsListUntilItsTaskHasGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, git, worker := openWithLists(t, cluster.Level)
		if f := worker.next(); f.Edge == nil || len(f.PortLists.Lists) != 4 || f.PortLists.Lists[0].From != "private" {
			t.Fatalf("got the edge %v and %+v, want the task's list and the edge's three", f.Edge, f.PortLists)
		}

		git, _ = store.Get[*cluster.Service](w.store.Snapshot(), git.ID)
		w.remove(git)
		w.updateTask("listed", func(t *cluster.Task) { t.DesiredState = swarm.TaskStateRemove })
		for isTold := false; !isTold; {
			f := worker.next()
			isTold = len(f.Tasks) > 0
			if f.PortLists != nil {
				t.Fatalf("got %+v while the task stops, want no change", f.PortLists)
			}
		}

		w.remove(w.task("listed"))
		if got := worker.next().PortLists; got == nil || len(got.Lists) != 3 {
			t.Errorf("got %+v, want only the edge's lists", got)
		}
	})
}
