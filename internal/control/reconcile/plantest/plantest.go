// Package plantest provides an in-memory swarm for testing planners.
package plantest

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/lib/verdict"
)

// Swarm holds a store and the other inputs of a planner, which tests set directly. It implements
// [reconcile.Observed].
type Swarm struct {
	testing.TB
	Store *store.Store
	// Now is the current swarm time.
	Now             time.Time
	Heard           map[string]time.Time     // last heartbeat, by node ID
	LeaderStart     time.Time                // start of the leader's term
	AppliedVersions map[string]uint64        // applied network version, by node ID
	TaskUsage       map[string]cluster.Usage // resource usage, by task ID
	LeasesRefused   time.Duration            // for how long, by any move
	// Standings holds how canaries do, by the start of their trial.
	Standings map[time.Time]verdict.Standing
	ids       int
}

// New returns an empty swarm.
func New(t testing.TB) *Swarm {
	s := &Swarm{
		TB:              t,
		Store:           store.New(),
		Now:             time.Now(),
		Heard:           map[string]time.Time{},
		AppliedVersions: map[string]uint64{},
		TaskUsage:       map[string]cluster.Usage{},
		Standings:       map[time.Time]verdict.Standing{},
	}
	s.LeaderStart = s.Now.Add(-time.Hour)
	store.NewLocal(s.Store)
	return s
}

// NewID returns sequential IDs.
func (s *Swarm) NewID() string {
	s.ids++
	return fmt.Sprintf("id%05d", s.ids)
}

// LastHeard implements [reconcile.Observed].
func (s *Swarm) LastHeard(id string) (time.Time, bool) {
	t, ok := s.Heard[id]
	return t, ok
}

// LeaderSince implements [reconcile.Observed].
func (s *Swarm) LeaderSince() time.Time { return s.LeaderStart }

// Applied implements [reconcile.Observed].
func (s *Swarm) Applied(id string) uint64 { return s.AppliedVersions[id] }

// Usage implements [reconcile.Observed].
func (s *Swarm) Usage(id string) (cluster.Usage, bool) {
	u, ok := s.TaskUsage[id]
	return u, ok
}

// RefusedFor implements [reconcile.LeaseObserver].
func (s *Swarm) RefusedFor(string) time.Duration { return s.LeasesRefused }

// CanaryStanding implements the optional interface of package service.
func (s *Swarm) CanaryStanding(svc *cluster.Service) verdict.Standing {
	return s.Standings[svc.Canary.StartedAt]
}

// Env returns the environment to pass to a planner.
func (s *Swarm) Env() reconcile.Env {
	return reconcile.Env{Now: s.Now, NewID: s.NewID, Observed: s}
}

// Put creates or updates records.
func (s *Swarm) Put(objects ...cluster.Object) {
	s.Helper()
	_, err := s.Store.Update(context.Background(), func(tx *store.Tx) error {
		for _, o := range objects {
			if o.GetMeta().Version.Index == 0 {
				tx.Write(store.Create(o.Clone()))
			} else {
				tx.Write(store.PutBoth(o.Clone()))
			}
		}

		return nil
	})
	if err != nil {
		s.Fatal(err)
	}
}

// Node creates a ready worker node.
func (s *Swarm) Node(id string, change ...func(*cluster.Node)) *cluster.Node {
	s.Helper()
	n := &cluster.Node{Level: cluster.Level}
	n.ID = id
	n.Description.Hostname = "host-" + id
	n.Spec.Availability, n.Spec.Role = swarm.NodeAvailabilityActive, swarm.NodeRoleWorker
	n.Status.State = swarm.NodeStateReady
	n.Description.Resources = swarm.Resources{NanoCPUs: 4e9, MemoryBytes: 8 << 30}
	for _, f := range change {
		f(n)
	}

	s.Put(n)
	return n
}

// Service creates a replicated service.
func (s *Swarm) Service(id string, replicas uint64, change ...func(*cluster.Service)) *cluster.Service {
	s.Helper()
	svc := &cluster.Service{}
	svc.ID, svc.Spec.Name = id, id
	svc.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
	svc.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1"}
	for _, f := range change {
		f(svc)
	}

	s.Put(svc)
	return svc
}

// Get returns a record, and fails the test if it does not exist.
func Get[T cluster.Object](s *Swarm, id string) T {
	s.Helper()
	o, ok := store.Get[T](s.Store.Snapshot(), id)
	if !ok {
		s.Fatalf("%s is gone", id)
	}
	return o
}

// Change applies f to a copy of a record and stores the result.
func Change[T cluster.Object](s *Swarm, id string, f func(T)) {
	s.Helper()
	c := Get[T](s, id).Clone().(T)
	f(c)
	s.Put(c)
}

// Tasks returns the tasks of a service.
func (s *Swarm) Tasks(service string) []*cluster.Task {
	var ts []*cluster.Task
	for t := range s.Store.Snapshot().TasksByService(service) {
		ts = append(ts, t)
	}
	return ts
}

// Plan plans every key once and commits the result; a conflict fails the test. It returns the Why of each group, the
// plans' reasons, and the earliest time to replan.
func (s *Swarm) Plan(p reconcile.Planner) (why, reasons []string, again time.Time) {
	s.Helper()
	snap := s.Store.Snapshot()
	for _, k := range p.AllKeys(snap) {
		plan := p.Plan(s.Store.Snapshot(), k, s.Env())
		if plan.Reason != "" {
			reasons = append(reasons, plan.Reason)
		}
		again = order.Earliest(again, plan.ReplanAt)

		if len(plan.Groups) == 0 {
			continue
		}

		_, errs, err := s.Store.Propose(context.Background(), plan.Groups)
		if err != nil {
			s.Fatal(err)
		}

		for i, e := range errs {
			if e != nil {
				s.Errorf("%s %s: %s conflicts: %v", p.Name(), k, plan.Groups[i].Why, e)
			}

			why = append(why, plan.Groups[i].Why)
		}
	}

	return why, reasons, again
}

// Settle runs the planners until they plan no more changes. It fails the test if they do not converge in ten rounds.
func (s *Swarm) Settle(ps ...reconcile.Planner) {
	s.Helper()
	for range 10 {
		left := 0
		for _, p := range ps {
			why, _, _ := s.Plan(p)
			left += len(why)
		}

		if left == 0 {
			return
		}
	}

	s.Error("the planners do not converge")
}

// Subnet parses a prefix and panics if it is invalid.
func Subnet(s string) netip.Prefix { return netip.MustParsePrefix(s) }
