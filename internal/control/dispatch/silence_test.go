package dispatch_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestALeaderThatHearsAlmostNobodyDoubtsItself(t *testing.T) {
	const beat = 1800 * time.Millisecond
	tests := []struct {
		name         string
		nodes, heard int
		want         bool
	}{
		{"nobody is heard", 60, 0, true},
		{"a few get through", 60, 15, true},
		{"one of two zones is lost", 60, 30, false},
		{"two of three zones are lost", 60, 20, false},
		{"a small swarm is lost", 15, 0, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, append(workerIDs(tt.nodes), "m1")...)
				w.update(func(tx *store.Tx) {
					for _, id := range workerIDs(tt.nodes) {
						n, _ := store.Get[*cluster.Node](tx.Snapshot, id)
						n = n.Clone().(*cluster.Node)
						n.Status.State = swarm.NodeStateReady
						tx.Write(store.PutState(n))
					}
				})

				leader := w.startLeader()
				for range 3 {
					w.hearAll(leader, tt.heard)
					time.Sleep(beat)
				}

				if got := leader.HasBacklog(); got != tt.want {
					t.Errorf("HasBacklog() = %v when the first nodes are overdue, want %v", got, tt.want)
				}
			})
		})
	}
}
