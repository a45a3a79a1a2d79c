package reap_test

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/reap"
)

// This test removes the references to a superseded secret one by one.
func TestOlderVersions(t *testing.T) {
	s := plantest.New(t)
	s.Node("n1")
	secret := func(id, name, versionOf string) {
		x := &cluster.Secret{}
		x.ID = id
		x.Spec.Name = name
		x.VersionOf = versionOf
		s.Put(x, &cluster.SecretData{ID: id, Data: []byte(id)},
			&cluster.Claim{ID: cluster.ClaimName(cluster.KindSecret, name), Owner: id})
	}
	secret("old", "pass.v1", "pass")
	secret("new", "pass", "")
	with := func(id string) swarm.TaskSpec {
		return swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Secrets: []*swarm.SecretReference{{
			SecretID:   id,
			SecretName: "pass",
		}}}}
	}
	s.Service("web", 1, func(v *cluster.Service) {
		v.Spec.TaskTemplate, v.PreviousSpec = with("new"), &swarm.ServiceSpec{TaskTemplate: with("old")}
	})
	keeps := &cluster.Config{}
	keeps.ID = "rev"
	keeps.Spec.Name = "shop.revision.1"
	keeps.Spec.Labels = map[string]string{"shoal.keeps": "other,old"}
	task := &cluster.Task{}
	task.ID = "t"
	task.ServiceID = "web"
	task.Slot = 1
	task.NodeID = "n1"
	task.Spec = with("old")
	task.Status.State, task.DesiredState = "running", "shutdown"
	s.Put(keeps, task, &cluster.Claim{ID: cluster.ClaimSlot("web", 1), Owner: "t"})

	// survives plans the keys for an event, as the runner would, and reports whether the secret still exists.
	survives := func(e store.Event) bool {
		t.Helper()
		for _, k := range (reap.Planner{}).Keys(s.Store.Snapshot(), e) {
			if plan := (reap.Planner{}).Plan(s.Store.Snapshot(), k, s.Env()); len(plan.Groups) > 0 {
				if _, errs, err := s.Store.Propose(t.Context(), plan.Groups); err != nil || errs[0] != nil {
					t.Fatal(errs, err)
				}
			}
		}

		_, ok := store.Get[*cluster.Secret](s.Store.Snapshot(), "old")
		return ok
	}
	s.Settle(reap.Planner{})
	web := plantest.Get[*cluster.Service](s, "web")

	// No step of an update starts a search of the swarm for the version's users.
	for _, e := range []store.Event{
		{Kind: cluster.KindService, ID: "web", Old: web, New: web},
		{Kind: cluster.KindTask, ID: "t", Old: task},
	} {
		if keys := (reap.Planner{}).Keys(s.Store.Snapshot(), e); slices.Contains(keys, "version/old") {
			t.Errorf("an event of %s: got the keys %v, want none of the version", e.ID, keys)
		}
	}

	plantest.Change(s, "web", func(v *cluster.Service) { v.PreviousSpec = nil })
	if !survives(store.Event{
		Kind: cluster.KindService,
		ID:   "web",
		Old:  web,
		New:  plantest.Get[*cluster.Service](s, "web"),
	}) {
		t.Fatal("the version was deleted while a task uses it")
	}

	was := plantest.Get[*cluster.Task](s, "t")
	plantest.Change(s, "t", func(k *cluster.Task) { k.Status.State = "shutdown" })
	if !survives(store.Event{
		Kind: cluster.KindTask,
		ID:   "t",
		Old:  was,
		New:  plantest.Get[*cluster.Task](s, "t"),
	}) {
		t.Fatal("the version was deleted while a config pins it")
	}

	rev := plantest.Get[*cluster.Config](s, "rev")
	plantest.Change(s, "rev", func(c *cluster.Config) { c.Spec.Labels = nil })
	rev2 := plantest.Get[*cluster.Config](s, "rev")
	for range 2 {
		if !survives(store.Event{
			Kind: cluster.KindConfig,
			ID:   "rev",
			Old:  rev,
			New:  rev2,
		}) {
			t.Fatal("the version was deleted before its retention ended")
		}
	}

	// A new reference cancels the deletion.
	plantest.Change(s, "web", func(v *cluster.Service) {
		v.PreviousSpec = &swarm.ServiceSpec{TaskTemplate: with("old")}
	})
	s.Now = s.Now.Add(2 * time.Minute)
	s.Settle(reap.Planner{})
	if !plantest.Get[*cluster.Secret](s, "old").UnusedAt.IsZero() {
		t.Error("it counts as unused")
	}

	plantest.Change(s, "web", func(v *cluster.Service) { v.PreviousSpec = nil })
	s.Settle(reap.Planner{})
	s.Now = s.Now.Add(2 * time.Minute)
	if survives(store.Event{
		Kind: cluster.KindConfig,
		ID:   "rev",
		Old:  rev,
		New:  plantest.Get[*cluster.Config](s, "rev"),
	}) {
		t.Fatal("the unused version was not deleted")
	}

	if _, ok := store.Get[*cluster.SecretData](s.Store.Snapshot(), "old"); ok {
		t.Error("the version's payload was not deleted")
	}

	if _, ok := store.Get[*cluster.Claim](s.Store.Snapshot(), cluster.ClaimName(cluster.KindSecret, "pass.v1")); ok {
		t.Error("the version's name is still claimed")
	}

	s.Settle(reap.Planner{})
	plantest.Get[*cluster.Secret](s, "new")
}

// `stack rm` keeps the versions from before a rotation, since the stack's data may need one.
func TestAVersionThatARemovalHasKeptStays(t *testing.T) {
	for _, wasRemoved := range []bool{false, true} {
		s := plantest.New(t)
		deploy := func() {
			s.Service("web", 0, func(v *cluster.Service) { v.Spec.Labels = map[string]string{cluster.LabelStack: "shop"} })
		}
		wantOld := func(when string, want bool) {
			t.Helper()
			for range 2 {
				s.Settle(reap.Planner{})
				s.Now = s.Now.Add(time.Hour)
			}
			if _, got := store.Get[*cluster.Secret](s.Store.Snapshot(), "old"); got != want {
				t.Errorf("removed: %t, %s: the earlier version exists: got %t, want %t", wasRemoved, when, got, want)
			}
		}

		if !wasRemoved {
			deploy()
		}
		old, latest := &cluster.Secret{}, &cluster.Secret{}
		old.ID, old.Spec.Name, old.VersionOf = "old", "pass.v1", "pass"
		latest.ID, latest.Spec.Name, latest.Lineage.Retired = "new", "pass", []string{"digest"}
		old.Spec.Labels = map[string]string{cluster.LabelStack: "shop"}
		latest.Spec.Labels = old.Spec.Labels
		s.Put(old, latest, &cluster.Claim{ID: cluster.ClaimName(cluster.KindSecret, "pass"), Owner: "new"})
		if wantOld("at first", wasRemoved); !wasRemoved {
			continue
		}

		deploy()
		wantOld("after the next deploy", true)

		latest = plantest.Get[*cluster.Secret](s, "new")
		if _, err := s.Store.Update(t.Context(), func(tx *store.Tx) error {
			tx.Write(store.Delete(latest))
			return nil
		}); err != nil {
			t.Fatal(err)
		}

		e := store.Event{Kind: cluster.KindSecret, ID: "new", Old: latest}
		if keys := (reap.Planner{}).Keys(s.Store.Snapshot(), e); !slices.Contains(keys, "version/old") {
			t.Errorf("the secret's removal: got the keys %v, want that of its earlier version", keys)
		}
		wantOld("after the secret's removal", false)
	}
}
