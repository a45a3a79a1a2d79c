package store_test

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestRequireLevel(t *testing.T) {
	node := func(name string, role swarm.NodeRole, level int) *cluster.Node {
		n := &cluster.Node{Level: level}
		n.ID, n.Description.Hostname = name, name
		n.Spec.Role = role
		return n
	}
	demoted := node("b", "worker", 1)
	demoted.ManagerStatus = &swarm.ManagerStatus{}

	tests := []struct {
		name          string
		nodes         []*cluster.Node
		before, after int
		refusal       string
	}{
		{"rises no further than needed", []*cluster.Node{node("a", "manager", 3)}, 0, 2, ""},
		{"never falls", []*cluster.Node{node("a", "manager", 3)}, 3, 3, ""},
		{"workers do not count", []*cluster.Node{node("a", "manager", 2), node("b", "worker", 1)}, 1, 2, ""},
		{"old managers", []*cluster.Node{node("a", "manager", 0), node("b", "manager", 2), node("c", "manager", 1)},
			1, 1, "demote a, c"},
		{"demotion under way", []*cluster.Node{node("a", "manager", 2), demoted}, 1, 1, "demote b"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := newStore(t)
			if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
				tx.Write(store.Create(&cluster.Swarm{Level: tt.before}))
				for _, n := range tt.nodes {
					tx.Write(store.Create(n))
				}
				return nil
			}); err != nil {
				t.Fatal(err)
			}

			_, err := s.Update(t.Context(), func(tx *store.Tx) error { return tx.RequireLevel(2, "the feature") })
			if (err == nil) != (tt.refusal == "") ||
				err != nil && !(errdefs.IsFailedPrecondition(err) && strings.HasSuffix(err.Error(), tt.refusal)) {
				t.Errorf("error %v, want %q", err, tt.refusal)
			}
			if got := s.Snapshot().Swarm().Level; got != tt.after {
				t.Errorf("level %d, want %d", got, tt.after)
			}
		})
	}
}
