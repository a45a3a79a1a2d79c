package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/netip"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/rogpeppe/go-internal/testscript"

	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/hooks"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/reap"
	"shoal.dev/shoal/internal/control/reconcile/schedule"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/control/stack"
)

// TestModes runs the scripts in testdata/modes with both clients against a toy swarm.
func TestModes(t *testing.T) {
	run := func(t *testing.T, client string) {
		t.Helper()
		testscript.Run(t, testscript.Params{
			Dir: "testdata/modes",
			// Lines prefixed with [shoal] run only with our client.
			Condition: func(cond string) (bool, error) {
				if cond != "shoal" {
					return false, fmt.Errorf("unknown condition %s", cond)
				}

				return client == "shoal", nil
			},
			Cmds: map[string]func(*testscript.TestScript, bool, []string){
				"until": cmdUntil,
			},
			Setup: func(e *testscript.Env) error {
				ctl, stop, err := startToySwarm()
				if err != nil {
					return err
				}

				e.Defer(stop)
				return setupScript(e, client, apitest.NewSwarm(apitest.Outside), ctl)
			},
		})
	}
	t.Run("shoal", func(t *testing.T) { run(t, "shoal") })
	t.Run("docker", func(t *testing.T) {
		path, err := exec.LookPath("docker")
		if err != nil {
			t.Skip("there is no docker client on this machine")
		}

		run(t, path)
	})
}

// cmdUntil implements the script command `until REGEXP COMMAND...`, which repeats a command until its output matches.
func cmdUntil(ts *testscript.TestScript, _ bool, args []string) {
	re := regexp.MustCompile("(?m)" + args[0])
	deadline := time.Now().Add(time.Minute)
	for {
		err := ts.Exec(args[1], args[2:]...)
		out := ts.ReadFile("stdout")
		if err == nil && re.MatchString(out) {
			return
		}

		if time.Now().After(deadline) {
			ts.Fatalf("%s never says %s: %v\n%s%s",
				strings.Join(args[1:], " "), args[0], err, out, ts.ReadFile("stderr"))
		}
	}
}

// startToySwarm starts a swarm of node1, node2 and node3. Control, store and planners are real; the nodes are
// simulated by [runToyNodes].
func startToySwarm() (ctl *control.Control, stop func(), err error) {
	s := store.New()
	store.NewLocal(s)
	if _, err := s.Update(context.Background(), func(tx *store.Tx) error {
		sw := &cluster.Swarm{Level: cluster.Level}
		sw.ID = "swarmid"
		tx.Write(store.Create(sw))
		mesh := &cluster.Network{}
		mesh.ID, mesh.Spec.Name, mesh.Spec.Ingress = "ingressid", "ingress", true
		mesh.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix("10.255.0.0/16")}}}
		mesh.DriverState.Options = map[string]string{"com.docker.network.driver.overlay.vxlanid_list": "4096"}
		tx.Write(store.Create(mesh))
		for _, name := range []string{"node1", "node2", "node3"} {
			n := &cluster.Node{}
			n.ID, n.Description.Hostname = name+"id", name
			n.Spec = swarm.NodeSpec{Role: swarm.NodeRoleWorker, Availability: swarm.NodeAvailabilityActive}
			n.Status.State = swarm.NodeStateReady
			n.Description.Platform = swarm.Platform{OS: "linux", Architecture: "x86_64"}
			n.Description.Resources = swarm.Resources{NanoCPUs: 4e9, MemoryBytes: 8 << 30}
			n.Level = cluster.Level
			tx.Write(store.Create(n))
		}

		return nil
	}); err != nil {
		return nil, nil, err
	}

	ctl = control.New(toyRegistry{})
	ctl.Activate(&control.Manager{
		NodeID:      "node1id",
		Store:       s,
		ReadBarrier: func(context.Context) error { return nil },
		Leader:      func() string { return "node1id" },
		CheckDemote: func(string) error { return nil },
	})
	stopPlanners := runToySwarm(s, schedule.Planner{}, service.Planner{}, address.Planner{},
		hooks.Planner{}, placement.Planner{}, reap.Planner{})

	stopRollouts := runRollouts(ctl, s)
	return ctl, func() { stopRollouts(); stopPlanners() }, nil
}

func runRollouts(ctl *control.Control, s *store.Store) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { stack.New(ctl).RunRollouts(ctx, s, slog.New(slog.DiscardHandler)) })
	running.Go(func() { stack.New(ctl).RunOperations(ctx, s, toyEngines, slog.New(slog.DiscardHandler)) })
	return func() { cancel(); running.Wait() }
}

// toyEngines suits the toy nodes, whose tasks stop at once and create no volumes.
var toyEngines = stack.Engines{KillContainer: func(context.Context, string, string) error { return nil }}

// runToySwarm runs planners and [runToyNodes] on a store until stop is called.
func runToySwarm(s *store.Store, planners ...reconcile.Planner) (stop func()) {
	runner := reconcile.NewRunner(reconcile.Config{
		Store:    s,
		Observed: toyObserved{s},
		NewID:    cluster.NewID,
		Log:      slog.New(slog.NewTextHandler(io.Discard, nil)),
		Planners: planners,
	})
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = runner.Run(ctx) }) // returns when ctx is canceled
	wg.Go(func() { runToyNodes(ctx, s) })
	return func() { cancel(); wg.Wait() }
}

type noRegistry struct{ control.Registries }

func (noRegistry) Login(_ context.Context, auth *registry.AuthConfig) (string, error) {
	if auth.Password == "wrong" {
		return "", errdefs.ErrUnauthenticated.WithMessage("401 Unauthorized")
	}
	return "", nil
}

func (noRegistry) Distribution(context.Context, string, *registry.AuthConfig) (*registry.DistributionInspect, error) {
	return nil, errdefs.ErrUnavailable
}

// toyRegistry knows the digests that the toy API gives to clients.
type toyRegistry struct{ noRegistry }

func (toyRegistry) Distribution(ctx context.Context, image string, auth *registry.AuthConfig) (
	*registry.DistributionInspect,
	error,
) {
	return apitest.NewEngine().Distribution(ctx, image, auth)
}

type toyObserved struct{ s *store.Store }

func (o toyObserved) LastHeard(string) (time.Time, bool) { return o.s.Now(), true }
func (o toyObserved) LeaderSince() time.Time             { return time.Time{} }
func (o toyObserved) Usage(string) (cluster.Usage, bool) { return cluster.Usage{}, false }
func (o toyObserved) Applied(string) uint64              { return o.s.Index() }

// runToyNodes stands in for the agents: it moves each task to its desired state immediately. Jobs and tasks with the
// command "true" then complete, and tasks with the command "false" fail. Every health check passes.
func runToyNodes(ctx context.Context, s *store.Store) {
	w, _ := s.Watch()
	defer w.Close()
	for {
		w.Take()
		next := map[string]swarm.TaskState{}
		for t := range store.List[*cluster.Task](s.Snapshot()) {
			if to := nextToyState(t); to != t.Status.State || t.Rechecked < t.Recheck {
				next[t.ID] = to
			}
		}

		if len(next) > 0 {
			// Tasks that changed concurrently are handled in the next round.
			_, err := s.Update(ctx, func(tx *store.Tx) error {
				for _, id := range slices.Sorted(maps.Keys(next)) {
					t, ok := store.Get[*cluster.Task](tx.Snapshot, id)
					if !ok || nextToyState(t) != next[id] {
						continue
					}

					c := t.Clone().(*cluster.Task)
					st := swarm.TaskStatus{
						State:           next[id],
						Timestamp:       s.Now(),
						ContainerStatus: &swarm.ContainerStatus{},
					}
					if st.State == swarm.TaskStateFailed {
						st.Err = "task: non-zero exit (1)"
					}

					if st.State != t.Status.State {
						c.SetStatus(st, s.Now())
					}
					c.Rechecked = c.Recheck
					tx.Write(store.PutState(c))
				}

				return nil
			})
			if err != nil && ctx.Err() == nil && !errors.Is(err, context.Canceled) {
				panic(err)
			}
		}

		select {
		case <-w.Ready():
		case <-ctx.Done():
			return
		}
	}
}

func nextToyState(t *cluster.Task) swarm.TaskState {
	state := t.Status.State
	switch {
	case t.Ended() || cluster.StateBefore(state, swarm.TaskStateAssigned):
		return state
	case !t.WantsToRun():
		return swarm.TaskStateShutdown
	case t.DesiredState == swarm.TaskStateReady:
		return swarm.TaskStateReady
	case state != swarm.TaskStateRunning:
		return swarm.TaskStateRunning
	case slices.Equal(t.Spec.ContainerSpec.Args, []string{"true"}):
		return swarm.TaskStateComplete
	case slices.Index(t.Spec.ContainerSpec.Args, "false") == 0:
		return swarm.TaskStateFailed
	case t.JobIteration == nil, slices.Equal(t.Spec.ContainerSpec.Args, []string{"sleep"}):
		return state
	}

	return swarm.TaskStateComplete
}

func (noRegistry) DeclaredVolumes(context.Context, string, *registry.AuthConfig) ([]string, error) {
	return nil, nil
}
