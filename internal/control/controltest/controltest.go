// Package controltest provides swarms in memory for the tests of package control and of those that build on it.
package controltest

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/migrate"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/hooks"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/reap"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/control/reconcile/volume"
)

// New returns an active Control and its store, for a swarm whose only node is the manager node1.
func New(t testing.TB, reg control.Registries) (*control.Control, *store.Store) {
	t.Helper()
	s := store.New()
	store.NewLocal(s)
	node := &cluster.Node{Level: cluster.Level}
	node.ID, node.Description.Hostname = "node1id", "node1"
	node.Spec = swarm.NodeSpec{Role: swarm.NodeRoleManager, Availability: swarm.NodeAvailabilityActive}
	node.Status.State = swarm.NodeStateReady
	node.ManagerStatus = &swarm.ManagerStatus{Addr: "198.18.0.1:2377"}
	sw := &cluster.Swarm{Level: cluster.Level}
	sw.ID = "swarmid"
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(node))
		tx.Write(store.Create(sw))
		tx.Write(store.Create(control.NewIngress(netip.MustParsePrefix("10.255.0.0/16"), sw.ID)))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	c := control.New(reg)
	c.Activate(&control.Manager{
		NodeID:      "node1id",
		Store:       s,
		Migrations:  Migrations{s},
		ReadBarrier: func(context.Context) error { return nil },
		Leader:      func() string { return "node1id" },
		CheckDemote: func(string) error {
			return errdefs.ErrFailedPrecondition.WithMessage("attempting to demote the last manager of the swarm")
		},
	})
	return c, s
}

// Migrations implements [control.Migrations], and saves nothing.
type Migrations struct{ Records *store.Store }

// FinishUpgrade implements [control.Migrations].
func (m Migrations) FinishUpgrade(ctx context.Context) (string, error) {
	return "", migrate.FinishUpgrade(ctx, m.Records)
}

// Rehearse implements [control.Migrations].
func (Migrations) Rehearse(ctx context.Context, fork *store.Store) error {
	return migrate.Rehearse(ctx, fork)
}

// Workers is a swarm with the workers a and b, whose tasks do at once what they are told, and run until a test ends
// them.
type Workers struct {
	*plantest.Swarm
	// Stalls, if set, selects tasks that stay starting until the test reports otherwise.
	Stalls func(*cluster.Task) bool
}

// NewWorkers returns an active Control and its swarm, whose manager is drained.
func NewWorkers(t *testing.T, reg control.Registries) (*control.Control, *Workers) {
	c, records := New(t, reg)
	r := &Workers{Swarm: plantest.New(t)}
	r.Store = records

	plantest.Change(r.Swarm, "node1id", func(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityDrain })
	for _, id := range []string{"a", "b"} {
		r.Node(id)
	}
	return c, r
}

// Settle runs the planners and the nodes until nothing changes. To the planners, all delays have passed.
func (r *Workers) Settle() {
	r.Helper()
	planners := []reconcile.Planner{
		service.Planner{}, address.Planner{}, hooks.Planner{}, placement.Planner{}, volume.Planner{}, reap.Planner{},
	}
	for range 100 {
		before := r.Store.Index()
		for _, p := range planners {
			r.Now = r.Store.Now()
			r.Plan(p)
		}

		r.RunNodes()
		if r.Store.Index() == before {
			r.Now = r.Store.Now().Add(10 * time.Second)
			r.Plan(service.Planner{})
			r.Plan(address.Planner{})
		}
		if r.Store.Index() == before {
			return
		}
	}
	r.Fatal("the swarm does not settle")
}

// RunNodes takes each task to its desired state, as its node would.
func (r *Workers) RunNodes() {
	for t := range store.List[*cluster.Task](r.Store.Snapshot()) {
		state := swarm.TaskStateRunning
		switch {
		case !t.WantsToRun():
			state = swarm.TaskStateShutdown
		case t.DesiredState == swarm.TaskStateReady:
			state = swarm.TaskStateReady
		case r.Stalls != nil && r.Stalls(t):
			state = swarm.TaskStateStarting
		}

		if r.Store.Snapshot().MayBeRunning(t) && cluster.StateBefore(t.Status.State, state) {
			r.Report(t.ID, swarm.TaskStatus{State: state})
		}
	}
}

// Report sets the status of a task, as its node would.
func (r *Workers) Report(id string, status swarm.TaskStatus) {
	t := cluster.ShallowCopy(plantest.Get[*cluster.Task](r.Swarm, id))
	t.SetStatus(status, r.Store.Now())
	_, _, _ = r.Store.Propose(r.Context(), []store.Group{{Changes: []store.Change{store.PutState(t)}}})
}

// Running returns the tasks that run and are meant to, sorted by name.
func (r *Workers) Running() []*cluster.Task {
	tasks := slices.Collect(store.List[*cluster.Task](r.Store.Snapshot()))
	tasks = slices.DeleteFunc(tasks, func(t *cluster.Task) bool {
		return t.Status.State != swarm.TaskStateRunning || !t.WantsToRun()
	})
	slices.SortFunc(tasks, func(a, b *cluster.Task) int { return strings.Compare(a.Name(), b.Name()) })
	return tasks
}

// SetNodeState changes the state of a node, and settles the swarm.
func (r *Workers) SetNodeState(id string, state swarm.NodeState) {
	plantest.Change(r.Swarm, id, func(n *cluster.Node) { n.Status.State = state })
	r.Settle()
}
