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
	"runtime"
	"runtime/debug"
	"sync"
	"syscall"
	"testing"
	_ "unsafe" // for go:linkname

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/test/sim/swarm"
)

var (
	firstSeed = flag.Uint64("stacks.first", 1, "the first seed of TestRandomStacks")
	seedCount = flag.Uint64("stacks.seeds", 5, "how many seeds it runs")
)

func TestRandomStacks(t *testing.T) { runStackSeeds(t, *seedCount, swarm.CheckRandomStack) }

func TestRandomStacksWithData(t *testing.T) {
	count := *seedCount
	if testing.Short() {
		count = 1
	}
	runStackSeeds(t, count, swarm.CheckRandomStackWithData)
}

func TestStackRestoreOutlastsAKillAtEachStep(t *testing.T) {
	if testing.Short() {
		t.Skip("it runs dozens of swarms")
	}
	swarm.CheckKillsInARestore(t, newSimulatedClient(t))
}

func runStackSeeds(t *testing.T, count uint64, check func(*testing.T, swarm.Client, uint64)) {
	shoal := newSimulatedClient(t)
	for seed := *firstSeed; seed < *firstSeed+count; seed++ {
		if !t.Run(fmt.Sprint(seed), func(t *testing.T) { check(t, shoal, seed) }) {
			t.Logf("again: go test ./cmd/shoal -run '%s$' -count=5 -stacks.seeds=1 -stacks.first=%d", t.Name(), seed)
		}
	}
}

func chooseTableSize() swarm.TableSize {
	switch {
	case os.Getenv("SHOAL_EVERY_PAIR") != "":
		return swarm.EveryPair
	case testing.Short():
		return swarm.FewPairs
	}
	return swarm.EachRowAndColumn
}

func TestNobodyBorrowsAnAdminsRights(t *testing.T) {
	swarm.CheckOperatorInputs(t, newSimulatedClient(t), chooseTableSize())
}

func TestSiteStatesMeetEachEvent(t *testing.T) {
	swarm.CheckSiteStates(t, newSimulatedClient(t), chooseTableSize())
}

func TestSleepStories(t *testing.T) {
	if testing.Short() {
		t.Skip("they simulate half an hour")
	}
	swarm.CheckSleepStories(t, newSimulatedClient(t))
}

func TestClosedSites(t *testing.T) {
	swarm.CheckClosedSites(t, newSimulatedClient(t))
}

func TestRandomStacksThatSleep(t *testing.T) {
	if testing.Short() {
		t.Skip("a run simulates ten minutes")
	}
	runStackSeeds(t, (*seedCount+2)/3, swarm.CheckRandomSleep)
}

func TestSimultaneousDeploys(t *testing.T) {
	pairs := 100
	if testing.Short() {
		pairs = 10
	}
	swarm.CheckSimultaneousDeploys(t, newSimulatedClient(t), pairs)
}

func TestTheLeaderDiesInADeploy(t *testing.T) {
	swarm.CheckCrashesInADeploy(t, newSimulatedClient(t), 7)
}

func TestPreviewsLeaveNothing(t *testing.T) {
	count := 50
	if testing.Short() {
		count = 5
	}
	swarm.CheckPreviews(t, newSimulatedClient(t), count)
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
		root, err := newSimulatedRoot(ctx, dial, out)
		forgetCompletions()
		mu.Unlock()
		if err != nil {
			return err
		}

		root.SetArgs(args)
		return root.ExecuteContext(ctx)
	}
}

func newSimulatedRoot(ctx context.Context, dial func() (net.Conn, error), out io.Writer) (*cobra.Command, error) {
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
	opts.Hosts, opts.TLSOptions = []string{api.DaemonHost()}, nil
	return root, dc.Initialize(opts)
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
