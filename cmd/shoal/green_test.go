package main

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/rogpeppe/go-internal/testscript"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/rebalance"
	"shoal.dev/shoal/internal/control/stack"
)

// TestGreenMeansGood runs the scripts in testdata/green. Each brings a swarm of two nodes into some trouble, and checks
// that the commands which wait or report either fail or name it.
func TestGreenMeansGood(t *testing.T) {
	cmds := map[string]func(*testscript.TestScript, bool, []string){"until": cmdUntilSlow, "lose": cmdLose}
	testscript.Run(t, testscript.Params{Dir: "testdata/green", Cmds: cmds, Setup: func(e *testscript.Env) error {
		as := newAgentSwarm(t)
		e.Defer(as.stop)
		e.Defer(runRebalancer(as.store))
		e.Defer(runRollouts(as.control, as.store))
		e.Values["store"] = as.store

		config := apitest.Config(apitest.NewEngine(), apitest.NewSwarm(apitest.Manager))
		config.Control, config.Jobs, config.Stacks = as.control, as.control, stack.New(as.control)
		config.Networks = &swarmNetworks{control: as.control}
		config.Scheduler = realScheduler{config.Scheduler, as}

		sock, err := serveSocket(e, httpapi.New(config))
		e.Vars = append(e.Vars, "GORACE=atexit_sleep_ms=0", "HOME="+e.WorkDir, "DOCKER_HOST=unix://"+sock)
		return err
	}})
}

func runRebalancer(s *store.Store) (stop func()) {
	runner := reconcile.NewRunner(reconcile.Config{
		Store:    s,
		Observed: toyObserved{s},
		NewID:    cluster.NewID,
		Log:      slog.New(slog.DiscardHandler),
		Planners: []reconcile.Planner{rebalance.Planner{}},
	})

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- runner.Run(ctx) }()
	return func() {
		cancel()
		<-done
	}
}

// realScheduler explains and rebalances by the records of an [agentSwarm].
type realScheduler struct {
	httpapi.Scheduler
	swarm *agentSwarm
}

func (r realScheduler) Explain(ctx context.Context, name string) (*cluster.Explanation, error) {
	snap := r.swarm.store.Snapshot()
	svc, _ := snap.ServiceByName(name)
	e := placement.Explain(snap, svc, r.swarm.store.Now())
	progress, err := r.CanaryProgress(ctx, name)
	e.Canary = progress
	return &e, err
}

func (r realScheduler) Rebalance(ctx context.Context, name string) error {
	return r.swarm.control.RebalanceService(ctx, name)
}

// cmdLose implements the script command `lose NODE`: the node is down, and has left a task that still seems to run.
func cmdLose(ts *testscript.TestScript, _ bool, args []string) {
	_, err := ts.Value("store").(*store.Store).Update(context.Background(), func(tx *store.Tx) error {
		n := &cluster.Node{}
		n.ID, n.Description.Hostname, n.Status.State = args[0]+"id", args[0], swarm.NodeStateDown
		n.Spec = swarm.NodeSpec{Role: swarm.NodeRoleWorker, Availability: swarm.NodeAvailabilityActive}
		tx.Write(store.Create(n))

		for old := range store.List[*cluster.Task](tx.Snapshot) {
			t := cluster.ShallowCopy(old)
			t.ID, t.NodeID, t.DesiredState = cluster.NewID(), n.ID, swarm.TaskStateShutdown
			tx.Write(store.Create(t))
		}
		return nil
	})
	ts.Check(err)
}

// troubleTests names, for each command that waits or gives a verdict, the test that shows it with a swarm in trouble.
var troubleTests = map[string]string{
	"compose start":     "testdata/deploy/commands.txt",
	"compose up":        "testdata/deploy/folder.txt",
	"service create":    "testdata/green/waits.txt",
	"service update":    "testdata/green/waits.txt",
	"service scale":     "testdata/green/waits.txt",
	"service rollback":  "testdata/green/waits.txt",
	"service rebalance": "testdata/green/rebalance.txt",
	"service promote":   "testdata/green/canaries.txt",
	"deploy":            "testdata/deploy/trouble.txt",
	"stack deploy":      "testdata/green/stacks.txt",
	"stack restore":     "../../internal/control/stack/restore_test.go",
	"stack rollback":    "testdata/green/stacks.txt",
	"stack rm":          "testdata/green/stacks.txt",
	"stack follow":      "../../test/e2e/deploy/follow_test.go",
	"stack sync":        "../../test/e2e/deploy/follow_test.go",
	"secret rotate":     "testdata/green/rotate.txt",
	"config rotate":     "testdata/green/rotate.txt",
	"env set":           "testdata/deploy/env.txt",
	"env rm":            "testdata/deploy/env.txt",
	"swarm health":      "testdata/shoal/health.txt",
	"doctor":            "testdata/shoal/doctor.txt",
	"node readmit":      "testdata/green/readmit.txt",
	"network check":     "../../test/e2e/network/netcheck_test.go",
	"alert test":        "../../docs/guides/alerts.md",
	"swarm ca":          "../../test/e2e/cluster/rotation_test.go",
	"swarm rotate-keys": "../../test/e2e/volume/breakin_test.go",
	"volume move":       "internal/volume/volume_test.go",
	"volume recover":    "internal/volume/volume_test.go",
	"volume restore":    "internal/volume/restore_test.go",
	"volume backup":     "internal/volume/backup_test.go",
}

func TestEveryCommandThatWaitsHasMetTrouble(t *testing.T) {
	dc, err := command.NewDockerCli(command.WithCombinedStreams(&bytes.Buffer{}))
	if err != nil {
		t.Fatal(err)
	}

	// These return the exit code of one container's process, or of nothing.
	attached := []string{"run", "exec", "container run", "container exec", "compose exec", "compose run"}
	var visit func(*cobra.Command)
	visit = func(c *cobra.Command) {
		name := strings.TrimPrefix(c.CommandPath(), "shoal ")
		waits := c.Flags().Lookup("wait") != nil || c.Flags().Lookup("detach") != nil
		judges := slices.Contains([]string{"check", "doctor", "health", "test"}, c.Name())
		if (waits || judges) && !slices.Contains(attached, name) {
			if _, err := os.Stat(troubleTests[name]); err != nil {
				t.Errorf("%s: show that it fails or names trouble, and list that test in troubleTests", name)
			}
		}

		for _, child := range c.Commands() {
			visit(child)
		}
	}

	root, _, _ := newRoot(dc)
	visit(root)
}
