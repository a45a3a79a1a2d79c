package reconcile_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/liveness"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/reap"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

// fakePlanner plans by calling a function. Its keys are the IDs of claims.
type fakePlanner struct {
	mu    sync.Mutex
	plans []reconcile.Key
	plan  func(snap *store.Snapshot, k reconcile.Key, n int) reconcile.Plan
}

func (f *fakePlanner) Name() string { return "fake" }
func (f *fakePlanner) Keys(_ *store.Snapshot, e store.Event) []reconcile.Key {
	return []reconcile.Key{reconcile.Key(e.ID)}
}
func (f *fakePlanner) AllKeys(snap *store.Snapshot) (keys []reconcile.Key) {
	for c := range store.List[*cluster.Claim](snap) {
		keys = append(keys, reconcile.Key(c.ID))
	}
	return keys
}
func (f *fakePlanner) Plan(snap *store.Snapshot, k reconcile.Key, _ reconcile.Env) reconcile.Plan {
	f.mu.Lock()
	f.plans = append(f.plans, k)
	n := len(f.plans)
	f.mu.Unlock()
	if f.plan == nil {
		return reconcile.Plan{}
	}
	return f.plan(snap, k, n)
}

func (f *fakePlanner) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.plans)
}

func newTestRunner(s *plantest.Swarm, ps ...reconcile.Planner) *reconcile.Runner {
	return reconcile.NewRunner(reconcile.Config{
		Store:    s.Store,
		Observed: s,
		Planners: ps,
		NewID:    cluster.NewID,
		Log:      slog.New(slog.DiscardHandler),
	})
}

func putClaim(s *plantest.Swarm, id string) { s.Helper(); s.Put(&cluster.Claim{ID: id}) }

func claimGroup(id string) store.Group {
	return store.Group{Changes: []store.Change{store.Create(&cluster.Claim{ID: id})}}
}

func step(t *testing.T, r *reconcile.Runner, now time.Time) time.Time {
	t.Helper()
	next, err := r.Step(t.Context(), now)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func TestStepPlansWhatIsDirty(t *testing.T) {
	s := plantest.New(t)
	putClaim(s, "old")
	f := &fakePlanner{}
	r := newTestRunner(s, f)
	defer r.Close()
	step(t, r, s.Now)
	putClaim(s, "a")
	putClaim(s, "b")
	plantest.Change(s, "a", func(c *cluster.Claim) { c.Owner = "x" })
	if next := step(t, r, s.Now); !next.IsZero() {
		t.Errorf("steps again at %v", next)
	}

	if got := fmt.Sprint(f.plans); got != "[old a b]" {
		t.Errorf("planned %s", got)
	}

	r.Poke("fake", "p", "p")
	r.Poke("other", "q")
	step(t, r, s.Now)
	if got := fmt.Sprint(f.plans); got != "[old a b p]" {
		t.Errorf("planned %s", got)
	}
}

func TestTimers(t *testing.T) {
	s := plantest.New(t)
	putClaim(s, "a")
	at := s.Now.Add(time.Minute)
	f := &fakePlanner{plan: func(_ *store.Snapshot, _ reconcile.Key, n int) reconcile.Plan {
		switch n {
		case 1:
			return reconcile.Plan{ReplanAt: at, Reason: "not yet"}
		case 2:
			return reconcile.Plan{ReplanAt: at.Add(time.Hour), Reason: "still not"}
		}

		return reconcile.Plan{}
	}}
	r := newTestRunner(s, f)
	defer r.Close()
	if next := step(t, r, s.Now); !next.Equal(at) {
		t.Errorf("next %v, want %v", next, at)
	}

	if got := r.Reason("fake", "a"); got != "not yet" {
		t.Error(got)
	}

	step(t, r, at.Add(-1))
	if f.count() != 1 {
		t.Error("planned before its time")
	}

	if next := step(t, r, at); !next.Equal(at.Add(time.Hour)) || f.count() != 2 {
		t.Errorf("next %v after %d plans", next, f.count())
	}

	putClaim(s, "b") // other keys leave the timer alone
	if next := step(t, r, at); !next.Equal(at.Add(time.Hour)) {
		t.Errorf("next %v", next)
	}

	plantest.Change(s, "a", func(c *cluster.Claim) { c.Owner = "x" })
	if next := step(t, r, at); !next.IsZero() || r.Reason("fake", "a") != "" {
		t.Errorf("a plan without a time clears the timer: next %v, %v", next, r.Reason("fake", "a"))
	}
}

// fakeProposer applies entries immediately, or fails with err.
type fakeProposer struct {
	store *store.Store
	err   error
}

func (p *fakeProposer) Propose(_ context.Context, entry []byte) (*store.Result, error) {
	if p.err != nil {
		return nil, p.err
	}
	return p.store.Apply(p.store.Index()+1, entry), nil
}

func TestConflictsAreRetriedWithBackoff(t *testing.T) {
	s := plantest.New(t)
	putClaim(s, "taken")
	putClaim(s, "k")
	f := &fakePlanner{plan: func(_ *store.Snapshot, k reconcile.Key, n int) reconcile.Plan {
		if k != "k" {
			return reconcile.Plan{}
		}

		return reconcile.Plan{Groups: []store.Group{claimGroup("taken")}}
	}}
	r := newTestRunner(s, f)
	defer r.Close()
	now := s.Now
	var waits []string
	for range 6 {
		next := step(t, r, now)
		waits = append(waits, next.Sub(now).String())
		now = next
	}

	if got := strings.Join(waits, " "); got != "0s 10ms 20ms 40ms 80ms 160ms" {
		t.Errorf("waits %s", got)
	}

	before := f.count()
	step(t, r, now.Add(-time.Millisecond)) // still in backoff
	if f.count() != before {
		t.Error("planned during the backoff")
	}
}

func TestProgressAvoidsBackoff(t *testing.T) {
	s := plantest.New(t)
	putClaim(s, "taken")
	f := &fakePlanner{plan: func(_ *store.Snapshot, k reconcile.Key, n int) reconcile.Plan {
		if k != "taken" {
			return reconcile.Plan{}
		}

		return reconcile.Plan{Groups: []store.Group{claimGroup("taken"), claimGroup(fmt.Sprint("new", n))}}
	}}
	r := newTestRunner(s, f)
	defer r.Close()
	for range 5 {
		if next := step(t, r, s.Now); !next.Equal(s.Now) {
			t.Fatalf("next in %v, want now", next.Sub(s.Now))
		}
	}
}

func TestErrors(t *testing.T) {
	s := plantest.New(t)
	putClaim(s, "k")
	p := &fakeProposer{store: s.Store, err: errors.New("the line is dead")}
	s.Store.SetProposer(p)
	f := &fakePlanner{plan: func(snap *store.Snapshot, _ reconcile.Key, _ int) reconcile.Plan {
		if _, ok := store.Get[*cluster.Claim](snap, "done"); ok {
			return reconcile.Plan{}
		}

		return reconcile.Plan{Groups: []store.Group{claimGroup("done")}}
	}}
	r := newTestRunner(s, f)
	defer r.Close()
	if next := step(t, r, s.Now); !next.Equal(s.Now) {
		t.Error("an unknown outcome is not tried again")
	}

	p.err = nil
	step(t, r, s.Now)
	if _, ok := store.Get[*cluster.Claim](s.Store.Snapshot(), "done"); !ok {
		t.Error("the plan was not committed after proposals recovered")
	}

	p.err = store.ErrNotLeader
	plantest.Get[*cluster.Claim](s, "done")
	f.plan = func(*store.Snapshot, reconcile.Key, int) reconcile.Plan {
		return reconcile.Plan{Groups: []store.Group{claimGroup("more")}}
	}
	r.Poke("fake", "k")
	if _, err := r.Step(t.Context(), s.Now); !errors.Is(err, store.ErrNotLeader) {
		t.Errorf("%v", err)
	}
}

func TestEntriesStayUnderTheLimit(t *testing.T) {
	s := plantest.New(t)
	putClaim(s, "k")
	f := &fakePlanner{plan: func(snap *store.Snapshot, k reconcile.Key, n int) reconcile.Plan {
		if n > 1 {
			return reconcile.Plan{}
		}

		var p reconcile.Plan
		for i := range 300 {
			g := claimGroup(fmt.Sprint("big", i))
			g.Changes[0].Value.(*cluster.Claim).OwnerName = strings.Repeat("x", 100_000)
			p.Groups = append(p.Groups, g)
		}

		return p
	}}
	r := newTestRunner(s, f)
	defer r.Close()
	step(t, r, s.Now)
	for i := range 300 {
		plantest.Get[*cluster.Claim](s, fmt.Sprint("big", i))
	}
}

func TestRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := plantest.New(t)
		due := time.Now().Add(30 * time.Second)
		f := &fakePlanner{}
		f.plan = func(_ *store.Snapshot, k reconcile.Key, _ int) reconcile.Plan {
			if k == "late" && time.Now().Before(due) {
				return reconcile.Plan{ReplanAt: due}
			}

			return reconcile.Plan{}
		}
		r := newTestRunner(s, f)
		ctx, cancel := context.WithCancelCause(t.Context())
		done := make(chan error, 1)
		go func() { done <- r.Run(ctx) }()
		synctest.Wait()
		putClaim(s, "a")
		putClaim(s, "late")
		synctest.Wait()
		if n := f.count(); n != 2 {
			t.Errorf("%d plans, want 2", n)
		}

		r.Poke("fake", "x")
		synctest.Wait()
		if n := f.count(); n != 3 {
			t.Errorf("%d plans after a poke, want 3", n)
		}

		time.Sleep(31 * time.Second)
		synctest.Wait()
		if n := f.count(); n != 4 {
			t.Errorf("%d plans after the timer, want 4", n)
		}

		lost := errors.New("leadership lost")
		cancel(lost)
		if err := <-done; !errors.Is(err, lost) {
			t.Errorf("Run returned %v", err)
		}
	})
}

func TestRunEndsWithLeadership(t *testing.T) {
	s := plantest.New(t)
	s.Store.SetProposer(&fakeProposer{store: s.Store, err: store.ErrNotLeader})
	if err := newTestRunner(s, &fakePlanner{}).Run(t.Context()); !errors.Is(err, store.ErrNotLeader) {
		t.Errorf("%v", err)
	}
}

func planners() []reconcile.Planner {
	return []reconcile.Planner{liveness.Planner{}, service.Planner{},
		address.Planner{}, placement.Planner{}, reap.Planner{}}
}

// waitAssigned waits until a service has n assigned tasks.
func waitAssigned(t testing.TB, s *store.Store, id string, n int) {
	t.Helper()
	w, snap := s.Watch()
	defer w.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		have := 0
		for k := range snap.TasksByService(id) {
			if k.Status.State == swarm.TaskStateAssigned {
				have++
			}
		}

		if have == n {
			return
		}

		if _, _, err := w.Next(ctx); err != nil {
			t.Fatalf("%d of %d tasks assigned: %v", have, n, err)
		}

		snap = s.Snapshot()
	}
}

// BenchmarkCreate measures the time from creating a service until its tasks are assigned, without Raft.
func BenchmarkCreate(b *testing.B) {
	for _, n := range []uint64{1, 10, 100, 1000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			s := plantest.New(b)
			network := &cluster.Network{}
			network.ID = "ing"
			network.Spec.Name, network.Spec.Ingress = "ingress", true
			network.IPAMOptions = &swarm.IPAMOptions{
				Configs: []swarm.IPAMConfig{{Subnet: plantest.Subnet("10.0.0.0/8")}},
			}
			s.Put(network)
			for i := range 10 {
				id := fmt.Sprint("n", i)
				s.Node(id)
				s.Heard[id] = time.Now().Add(time.Hour)
			}

			r := newTestRunner(s, planners()...)
			ctx, cancel := context.WithCancel(b.Context())
			done := make(chan error, 1)
			go func() { done <- r.Run(ctx) }()
			k := 0
			for b.Loop() {
				k++
				id := fmt.Sprint("web", k)
				s.Service(id, n, func(v *cluster.Service) {
					v.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{
						Protocol:   "tcp",
						TargetPort: 80,
					}}}
				})
				waitAssigned(b, s.Store, id, int(n))
			}

			cancel()
			<-done
		})
	}
}
