//go:build !race

package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"sync"
	"syscall"
	"testing"
	_ "unsafe" // for go:linkname

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/advice"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/test/seed"
	"shoal.dev/shoal/test/sim/swarm"
	"shoal.dev/shoal/test/testsize"
)

var (
	seedCount = flag.Uint64("stacks.seeds", 0, "how many seeds to play, from SHOAL_SEED or else from 1")
	shrinks   = flag.Bool("stacks.shrink", true, "shrink a failing history of the walk or of a seed")
	traces    = flag.Bool("stacks.trace", false, "with -v, also print the trace of a history that passes")
)

const (
	historiesDir = "testdata/histories"
	// ciShares is the number of shares of the walk, of which CI always takes the first. At the usual size, a test
	// takes the first of sampleShares.
	ciShares, sampleShares = 20, 250
	// ciSeeds is how many random histories CI plays.
	ciSeeds = 10
)

func newSimulation(t *testing.T) swarm.Simulation {
	return swarm.Simulation{Client: newSimulatedClient(t), Traces: *traces}
}

// newExploration returns a simulation for histories that nobody has written, and which therefore shrink if they fail.
func newExploration(t *testing.T) swarm.Simulation {
	s := newSimulation(t)
	s.Shrinks = *shrinks
	return s
}

func TestWalk(t *testing.T) {
	share := swarm.WalkShare{Of: sampleShares}
	switch chosen := os.Getenv("SHOAL_WALK"); {
	case chosen != "":
		if _, err := fmt.Sscanf(chosen, "%d/%d", &share.Index, &share.Of); err != nil || share.Index >= share.Of {
			t.Fatalf("SHOAL_WALK is %q, want a share from 0/N to N-1/N", chosen)
		}
	case testsize.IsFull():
		share.Of = 1
	case testsize.IsCI():
		share.Of = ciShares
	}

	t.Logf("To repeat this: SHOAL_WALK=%d/%d go test ./cmd/shoal -run 'TestWalk$'", share.Index, share.Of)
	newExploration(t).CheckWalk(t, share)
}

func TestRandomHistories(t *testing.T) {
	count := *seedCount
	switch {
	case count > 0:
	case testsize.IsCI():
		count = ciSeeds
	case testsize.IsFull():
		count = 10 * ciSeeds
	default:
		count = 2
	}

	playSeeds(t, count, newExploration(t).CheckRandomHistory)
}

// playSeeds runs a subtest for each of count seeds, and reports whether all of them have run to their end.
func playSeeds(t *testing.T, count uint64, play func(*testing.T, uint64)) (hasPlayedAll bool) {
	first, test := seed.First(t), t.Name()

	var played uint64
	for n := first; n < first+count; n++ {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Logf("To repeat this seed: SHOAL_SEED=%d go test ./cmd/shoal -run %s -stacks.seeds=1", n, test)
			play(t, n)
			played++
		})
	}
	return played == count
}

func TestWalkEntries(t *testing.T) {
	if testing.Short() {
		t.Skip("it runs dozens of swarms")
	}
	newSimulation(t).CheckWalkEntries(t)
}

func TestHistories(t *testing.T) {
	if testing.Short() {
		t.Skip("it runs dozens of swarms")
	}

	dir, err := filepath.Abs(historiesDir) // a history changes the working directory
	if err != nil {
		t.Fatal(err)
	}
	newSimulation(t).CheckScenarios(t, os.DirFS(dir))
}

func TestStackRestoreOutlastsAKillAtEachStep(t *testing.T) {
	if testing.Short() {
		t.Skip("it runs dozens of swarms")
	}
	newSimulation(t).CheckKillsInARestore(t)
}

func TestNobodyBorrowsAnAdminsRights(t *testing.T) {
	size := swarm.EachRowAndColumn
	switch {
	case testsize.IsFull():
		size = swarm.EveryPair
	case testing.Short():
		size = swarm.FewPairs
	}
	swarm.CheckOperatorInputs(t, newSimulatedClient(t), size)
}

func TestSimultaneousDeploys(t *testing.T) {
	pairs := 100
	if testing.Short() {
		pairs = 10
	}
	newSimulation(t).CheckSimultaneousDeploys(t, pairs)
}

func TestTheLeaderDiesInADeploy(t *testing.T) { newSimulation(t).CheckCrashesInADeploy(t, 7) }

func TestPreviewsLeaveNothing(t *testing.T) {
	count := 50
	if testing.Short() {
		count = 7
	}
	newSimulation(t).CheckPreviews(t, count)
}

// newSimulatedClient returns the whole command tree as a function, which can run in virtual time.
func newSimulatedClient(t *testing.T) swarm.Client {
	percent := debug.SetGCPercent(gcPercent)
	threads := runtime.GOMAXPROCS(1) // more of them mostly wake each other
	t.Cleanup(func() {
		debug.SetGCPercent(percent)
		runtime.GOMAXPROCS(threads)
	})

	former := config.Dir()
	config.SetDir(t.TempDir())
	t.Cleanup(func() { config.SetDir(former) })

	// The first use of signals starts goroutines, which must not belong to a bubble.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	signal.Stop(signals)

	var mu sync.Mutex // cobra and docker/cli set globals while a tree is built
	return func(ctx context.Context, dial func() (net.Conn, error), out io.Writer, args []string) error {
		mu.Lock()
		run, err := newSimulatedCommand(ctx, dial, out, args)
		forgetCompletions()
		mu.Unlock()
		if err != nil {
			return err
		}

		defer os.Unsetenv(daemon.EnvNode) // --node sets it for the process, which here outlasts the command
		return run()
	}
}

// newSimulatedCommand returns a function that runs a command line. Whichever context that names, it reaches dial.
func newSimulatedCommand(
	ctx context.Context, dial func() (net.Conn, error), out io.Writer, args []string,
) (run func() error, _ error) {
	api, err := client.New(client.WithHost("unix:///simulated"), client.WithAPIVersion(client.MaxAPIVersion),
		client.WithDialContext(func(context.Context, string, string) (net.Conn, error) { return dial() }))
	if err != nil {
		return nil, err
	}

	dc, err := command.NewDockerCli(command.WithBaseContext(ctx), command.WithAPIClient(api),
		command.WithCombinedStreams(out), command.WithInputStream(http.NoBody))
	if err != nil {
		return nil, err
	}

	root, opts, _ := newRoot(dc)
	top := cli.NewTopLevelCommand(root, dc, opts, root.Flags())
	top.SetArgs(args)
	_, args, err = top.HandleGlobalFlags()
	if err != nil {
		return nil, err
	}

	ctx = advice.Begin(ctx, root.Flags(), func(string) string { return "" })
	opts.Context, opts.Hosts, opts.TLSOptions = "", []string{api.DaemonHost()}, nil
	root.SetArgs(args)
	return func() error {
		ran, err := root.ExecuteContextC(ctx)
		return advice.CompleteError(ctx, ran, err)
	}, dc.Initialize(opts)
}

//go:linkname flagCompletions github.com/spf13/cobra.flagCompletionFunctions
var flagCompletions map[*pflag.Flag]cobra.CompletionFunc

//go:linkname flagCompletionsLock github.com/spf13/cobra.flagCompletionMutex
var flagCompletionsLock *sync.RWMutex

// forgetCompletions empties a global map of cobra, which has no function for that. Through it every tree of commands
// would stay in memory, and the garbage collections around each bubble would take ever longer.
func forgetCompletions() {
	flagCompletionsLock.Lock()
	defer flagCompletionsLock.Unlock()

	clear(flagCompletions)
}
