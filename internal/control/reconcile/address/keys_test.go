package address_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// Only a new leader plans all keys. Until then, a claim that no event names stays, and so does a wait for its value.
func TestEventsLeaveNothingForAllKeys(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s := plantest.New(t)
		w, _ := s.Store.Watch()
		defer w.Close()

		var p address.Planner
		for range 40 {
			changeRandomOwner(rt, s)
			if rapid.Bool().Draw(rt, "the leader is busy") {
				continue
			}

			planEvents(rt, s, w)
			snap := s.Store.Snapshot()
			for _, key := range p.AllKeys(snap) {
				if strings.HasPrefix(string(key), "service/") {
					continue // it does without a VIP on a mesh that was full or missing
				}
				if groups := p.Plan(snap, key, s.Env()).Groups; len(groups) > 0 {
					rt.Fatalf("no event led to the key %s: %s", key, groups[0].Why)
				}
			}
		}
	})
}

// planEvents plans the keys of the watcher's events until none is left.
func planEvents(rt *rapid.T, s *plantest.Swarm, w *store.Watcher) {
	var p address.Planner
	for events, _ := w.Take(); len(events) > 0; events, _ = w.Take() {
		keys := map[reconcile.Key]bool{}
		for _, e := range events {
			for _, key := range p.Keys(s.Store.Snapshot(), e) {
				keys[key] = true
			}
		}

		for _, key := range slices.Sorted(maps.Keys(keys)) {
			groups := p.Plan(s.Store.Snapshot(), key, s.Env()).Groups
			if len(groups) == 0 {
				continue
			}
			if _, _, err := s.Store.Propose(rt.Context(), groups); err != nil {
				rt.Fatal(err)
			}
		}
	}
}

// changeRandomOwner creates, ends or deletes a record that owns claims. The subnets are small enough to fill up.
func changeRandomOwner(rt *rapid.T, s *plantest.Swarm) {
	pick := func(from ...string) string { return rapid.SampledFrom(from).Draw(rt, "pick") }
	snap := s.Store.Snapshot()
	remove := func(o cluster.Object) {
		groups := []store.Group{{Changes: []store.Change{store.Delete(o)}}}
		if _, _, err := s.Store.Propose(rt.Context(), groups); err != nil {
			rt.Fatal(err)
		}
	}

	removeWaitingTasks := func() { // no task waits for a service or an overlay that is gone
		for task := range snap.WaitingTasks(swarm.TaskStateNew) {
			remove(task)
		}
	}

	switch pick("node", "node", "ingress", "task", "end", "service", "overlay") {
	case "node":
		id := pick("a", "b", "c", "d")
		s.AppliedVersions[id] = 1 << 60
		if n, ok := store.Get[*cluster.Node](snap, id); ok {
			remove(n)
		} else {
			s.Node(id)
		}
	case "ingress":
		if n, ok := snap.IngressNetwork(); !ok {
			n = &cluster.Network{}
			n.ID, n.Spec.Ingress = s.NewID(), true
			n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: plantest.Subnet("10.0.0.0/29")}}}
			s.Put(n)
		} else if pick("keep", "keep", "remove") == "remove" {
			remove(n)
		}
	case "overlay":
		if n, ok := store.Get[*cluster.Network](snap, "team"); ok {
			remove(n)
			removeWaitingTasks()
		} else {
			putOverlay(s, "team", "10.1.0.0/29", "fd01::/64")
		}
	case "service":
		if svc, ok := snap.ServiceByName("web"); ok {
			remove(svc)
			removeWaitingTasks()
		} else {
			s.Service(s.NewID(), 1, publish(0), func(svc *cluster.Service) { svc.Spec.Name = "web" })
		}
	case "task":
		svc, hasService := snap.ServiceByName("web")
		if _, hasOverlay := store.Get[*cluster.Network](snap, "team"); hasService && hasOverlay {
			putTaskOn(s, svc.ID, "team")
		} else if hasService {
			putTask(s, svc.ID)
		}
	case "end":
		for task := range snap.AttachedTasks() {
			if pick("fail", "remove") == "remove" {
				remove(task)
			} else {
				plantest.Change(s, task.ID, func(t *cluster.Task) { t.Status.State = swarm.TaskStateFailed })
			}
			break
		}
	}
}
