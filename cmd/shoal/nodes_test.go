package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/rogpeppe/go-internal/testscript"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/agent/agenttest"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/dispatch"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/hooks"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/reap"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/engine/fake"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/linktest"
	"shoal.dev/shoal/internal/network"
)

// TestNodes runs the scripts in testdata/nodes with both clients against two nodes with real agents and fake engines
// (see package fake). Lines prefixed with [shoal] run only with our client.
func TestNodes(t *testing.T) {
	run := func(t *testing.T, client string) {
		t.Helper()
		testscript.Run(t, testscript.Params{
			Dir:       "testdata/nodes",
			Condition: func(cond string) (bool, error) { return cond == "shoal" && client == "shoal", nil },
			Cmds:      map[string]func(*testscript.TestScript, bool, []string){"until": cmdUntilSlow},
			Setup: func(e *testscript.Env) error {
				as := newAgentSwarm(t)
				e.Defer(as.stop)
				e.Defer(runRollouts(as.control, as.store))
				return setupScript(e, client, apitest.NewSwarm(apitest.Outside), as.control)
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

// cmdUntilSlow is like [cmdUntil] with a longer timeout.
func cmdUntilSlow(ts *testscript.TestScript, _ bool, args []string) {
	re := regexp.MustCompile("(?m)" + args[0])
	deadline := time.Now().Add(30 * time.Second)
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

// agentSwarm is an in-process swarm with real control, planners, dispatch and agents.
type agentSwarm struct {
	control *control.Control
	store   *store.Store
	engines map[string]*fake.Engine // by node ID
	stop    func()
}

// authorizePull requires ada's credentials for the registry private.example and none for any other.
func authorizePull(image reference.Named, auth *registry.AuthConfig) error {
	if reference.Domain(image) == "private.example" &&
		(auth == nil || auth.Username != "ada" || auth.Password != "lovelace") {
		return errdefs.ErrUnauthenticated.WithMessage("no basic auth credentials")
	}
	return nil
}

func newAgentSwarm(t *testing.T) *agentSwarm {
	t.Helper()
	as := &agentSwarm{store: store.New(), engines: map[string]*fake.Engine{}}
	store.NewLocal(as.store)
	names := []string{"node1", "node2"}
	if _, err := as.store.Update(t.Context(), func(tx *store.Tx) error {
		sw := &cluster.Swarm{Epoch: 1, Level: cluster.Level}
		sw.ID = "swarmid"
		tx.Write(store.Create(sw))
		for i, name := range names {
			n := &cluster.Node{Index: uint16(i + 1), DataPathAddr: netip.AddrFrom4([4]byte{198, 18, 0, byte(i + 1)})}
			n.ID, n.Description.Hostname = name+"id", name
			n.Spec = swarm.NodeSpec{Role: swarm.NodeRoleWorker, Availability: swarm.NodeAvailabilityActive}
			n.Status.State = swarm.NodeStateReady
			tx.Write(store.Create(n))
		}

		return nil
	}); err != nil {
		t.Fatal(err)
	}

	log := slog.New(slog.NewTextHandler(io.Discard, nil))
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	run := func(f func(context.Context) error) {
		wg.Go(func() {
			if err := f(ctx); err != nil && ctx.Err() == nil {
				t.Error(err)
			}
		})
	}
	srv := dispatch.New(dispatch.Config{
		Store:  as.store,
		NodeID: "m1",
		Log:    log,
		Leader: func() (http.RoundTripper, bool, error) { return nil, true, nil },
	})
	srv.BecomeLeader()
	run(srv.Run)
	for _, name := range names {
		eng := fake.New()
		eng.AnyImage, eng.Authorize = true, authorizePull
		as.engines[name+"id"] = eng
		dir := t.TempDir()
		a := agent.New(agent.Config{
			NodeID:   name + "id",
			Engine:   eng,
			Network:  noKernel{},
			StateDir: dir,
			Log:      log,
			Host: agenttest.Host{Description: swarm.NodeDescription{
				Hostname: name,
				Platform: swarm.Platform{OS: "linux", Architecture: "x86_64"},
				Resources: swarm.Resources{NanoCPUs: 4e9, MemoryBytes: 8 << 30, GenericResources: []swarm.GenericResource{
					{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: "SSD", Value: 4}},
				}},
			}},
			Membership: agenttest.ConnectFunc(func(context.Context) (agent.Session, error) {
				l := linktest.Dial(t, srv.Handler(), link.Peer{
					SwarmID: "swarmid",
					NodeID:  name + "id",
					Role:    swarm.NodeRoleWorker,
				})
				return agent.Session{RoundTripper: l, Done: l.Done(), Close: l.Close}, nil
			}),
		})
		run(a.Run)
	}

	as.control = control.New(as.engines["node1id"])
	as.control.Activate(&control.Manager{
		NodeID:      "node1id",
		Store:       as.store,
		ReadBarrier: func(context.Context) error { return nil },
		Leader:      func() string { return "node1id" },
		CheckDemote: func(string) error { return errors.New("no") },
	})
	runner := reconcile.NewRunner(reconcile.Config{
		Store:    as.store,
		Observed: toyObserved{as.store},
		NewID:    cluster.NewID,
		Log:      log,
		Planners: []reconcile.Planner{
			service.Planner{}, address.Planner{}, hooks.Planner{}, placement.Planner{}, reap.Planner{},
		},
	})
	run(runner.Run)
	as.stop = sync.OnceFunc(func() {
		cancel()
		wg.Wait()
		for _, eng := range as.engines {
			eng.Close()
		}
	})
	return as
}

type noKernel struct{}

func (noKernel) Apply(context.Context, network.Desired) error { return nil }
