//go:build !race

package swarm

import (
	"flag"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"
)

var (
	seed  = flag.Uint64("swarm.seed", 0, "run this seed only, and print what happened")
	first = flag.Uint64("swarm.first", 1, "the first seed to run")
	seeds = flag.Uint64("swarm.seeds", 10, "how many seeds to run; two with -short")
	soak  = flag.Duration("swarm.soak", 0, "run one seed after the other for so long instead")
	debug = flag.Bool("swarm.debug", false, "print what the daemons log")
)

func logger() *slog.Logger {
	if !*debug {
		return nil
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

func checkSeed(t *testing.T, seed uint64) (stats runStats, err error) {
	dir, remove := makeDiskDir(t)
	defer remove()
	o := runOptions{Dir: dir, Log: logger()}
	var r *runResult
	inBubble(t, func(t *testing.T) { r, err = runSeed(seed, o) })
	if err != nil {
		return stats, err
	}

	err = r.Check()
	if err != nil || testing.Verbose() && *debug {
		for _, l := range r.Trace() {
			t.Log(l)
		}
	}

	return r.Stats, err
}

// TestSwarm runs random schedules. For a failing seed it prints the trace and the command to reproduce it.
func TestSwarm(t *testing.T) {
	from, n := *first, *seeds
	switch {
	case *seed != 0:
		from, n = *seed, 1
	case testing.Short():
		n = min(n, 2)
	}

	var sum runStats
	began := time.Now()
	ran := uint64(0)
	for ; ran < n || time.Since(began) < *soak; ran++ {
		s := from + ran
		start := time.Now()
		stats, err := checkSeed(t, s)
		if err != nil {
			t.Errorf("%v\nagain: go test ./test/sim/swarm -run 'TestSwarm$' -count=5 -swarm.seed=%d", err, s)
			if *soak == 0 {
				break
			}

			fmt.Fprintf(os.Stderr, "FAILED: %.2000v\n", err)
		}

		sum.Add(stats)
		t.Logf("seed %d in %v: %+v", s, time.Since(start).Round(time.Millisecond), stats)
		if *soak > 0 {
			fmt.Fprintf(os.Stderr, "seed %d, failed so far: %v, %+v\n", s, t.Failed(), sum)
		}
	}

	t.Logf("%d seeds: %+v", ran, sum)
	if !t.Failed() && ran >= 10 &&
		(sum.Writes < 1000 || sum.Reads < 1000 || sum.Crashes == 0 || sum.Stale == 0 || sum.Lost == 0) {
		t.Error("the runs exercised too little to be meaningful")
	}
}
