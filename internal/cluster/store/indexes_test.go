package store_test

import (
	"bytes"
	"iter"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// Each index yields what a scan finds: after writes of either part of a record, in a transaction, and after a restore.
func TestIndexesAgreeWithScans(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s := store.New()
		store.NewLocal(s)
		for range 30 {
			if _, err := s.Update(rt.Context(), func(tx *store.Tx) error {
				writeRandomRecord(rt, tx)
				checkAgainstScans(rt, tx.Snapshot)
				return nil
			}); err != nil {
				rt.Fatal(err)
			}

			checkAgainstScans(rt, s.Snapshot())
		}

		var buf bytes.Buffer
		if err := s.Snapshot().Persist(&buf); err != nil {
			rt.Fatal(err)
		}

		restored := store.New()
		if err := restored.Restore(&buf); err != nil {
			rt.Fatal(err)
		}

		checkAgainstScans(rt, restored.Snapshot())
	})
}

func writeRandomRecord(t *rapid.T, tx *store.Tx) {
	pick := func(from ...string) string { return rapid.SampledFrom(from).Draw(t, "pick") }
	maybe := func() bool { return rapid.Bool().Draw(t, "maybe") }
	id := pick("a", "ab")

	switch pick("service", "node", "claim", "network", "task") {
	case "service":
		s := &cluster.Service{Rebalancing: maybe()}
		s.ID, s.Spec.Name = id, pick("web", "web2")
		s.Spec.Labels = map[string]string{cluster.LabelRebalance: pick("", cluster.RebalanceAuto)}
		s.Spec.Mode = rapid.SampledFrom([]swarm.ServiceMode{
			{Replicated: &swarm.ReplicatedService{}}, {Global: &swarm.GlobalService{}}, {GlobalJob: &swarm.GlobalJob{}},
		}).Draw(t, "mode")
		mode := swarm.PortConfigPublishMode(pick("host", "ingress"))
		s.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{PublishMode: mode}}}
		writeRandomPart(t, tx, s)
	case "node":
		n := &cluster.Node{}
		n.ID, n.Description.Hostname, n.Spec.Role = id, id, swarm.NodeRole(pick("worker", "manager"))
		n.Description.Engine.Labels = map[string]string{"zone": pick("", "east")}
		if maybe() {
			n.ManagerStatus = &swarm.ManagerStatus{}
		}
		writeRandomPart(t, tx, n)
	case "claim":
		writeRandomPart(t, tx, &cluster.Claim{ID: id, ReleasedAt: rapid.Uint64Range(0, 1).Draw(t, "released")})
	case "network":
		n := &cluster.Network{}
		n.ID, n.Spec.Ingress = id, maybe()
		writeRandomPart(t, tx, n)
	case "task":
		task := &cluster.Task{}
		task.ID, task.ServiceID = id, pick("a", "ab")
		task.Slot = rapid.SampledFrom([]int{1, 0, 256}).Draw(t, "slot")
		writeRandomPart(t, tx, task)
	}
}

// writeRandomPart creates o, deletes it, or writes one or both of its parts.
func writeRandomPart[T cluster.Object](t *rapid.T, tx *store.Tx, o T) {
	old, exists := store.Get[T](tx.Snapshot, o.Key())
	if !exists {
		tx.Write(store.Create(o))
		return
	}

	*o.GetMeta(), *o.GetStateVersion() = *old.GetMeta(), *old.GetStateVersion()
	changes := []store.Change{store.PutState(o), store.PutSpec(o), store.PutBoth(o), store.Delete(old)}
	tx.Write(changes[rapid.IntRange(0, len(changes)-1).Draw(t, "how")])
}

func checkAgainstScans(t *rapid.T, snap *store.Snapshot) {
	checkIndex(t, "global", snap, snap.GlobalServices(), func(s *cluster.Service) bool {
		return s.Spec.Mode.Global != nil || s.Spec.Mode.GlobalJob != nil
	})
	checkIndex(t, "rebalancing", snap, snap.RebalancingServices(), (*cluster.Service).ShouldRebalance)
	checkIndex(t, "host ports", snap, snap.ServicesWithHostPorts(), func(s *cluster.Service) bool {
		return len(cluster.HostPorts(s.Spec.EndpointSpec)) > 0
	})
	checkIndex(t, "released", snap, snap.ReleasedClaims(), func(c *cluster.Claim) bool { return c.ReleasedAt != 0 })
	checkIndex(t, "slot", snap, snap.TasksInSlot("a", 1), func(task *cluster.Task) bool {
		return task.ServiceID == "a" && task.Slot == 1
	})

	named, _ := store.ListByName[*cluster.Service](snap, "web")
	checkIndex(t, "name", snap, named, func(s *cluster.Service) bool { return s.Spec.Name == "web" })

	ingresses := scan(snap, func(n *cluster.Network) bool { return n.Spec.Ingress })
	if got, ok := snap.IngressNetwork(); ok != (len(ingresses) > 0) || ok && got != ingresses[0] {
		t.Fatalf("the ingress network is %v, want the first of %v", got, ingresses)
	}

	var managers []string
	for n := range store.List[*cluster.Node](snap) {
		if n.Spec.Role == swarm.NodeRoleManager || n.ManagerStatus != nil {
			managers = append(managers, n.Description.Hostname)
		}
	}
	if got := snap.OldManagers(cluster.Level); !slices.Equal(got, managers) {
		t.Fatalf("the old managers are %v, want %v", got, managers)
	}
}

// checkIndex compares pointers, so that an outdated version of a record does not pass.
func checkIndex[T interface {
	cluster.Object
	comparable
}](t *rapid.T, name string, snap *store.Snapshot, index iter.Seq[T], keep func(T) bool) {
	if got, want := slices.Collect(index), scan(snap, keep); !slices.Equal(got, want) {
		t.Fatalf("the index %q has %v, want %v", name, got, want)
	}
}

func scan[T cluster.Object](snap *store.Snapshot, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Collect(store.List[T](snap)), func(o T) bool { return !keep(o) })
}
