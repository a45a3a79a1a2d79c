// Command bench benchmarks Shoal in a temporary lab, prints the figures and saves them as JSON.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"shoal.dev/shoal/bench"
	"shoal.dev/shoal/lab"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	runs := flag.Int("runs", 5, "number of runs per measurement")
	only := flag.String("only", "", "run only the measurements that match this `expression`: "+
		"containers, memory, logs, ps, pull, idle, start, update, stack, service logs, "+
		"creations, leader, failover, membership, worker, traffic")
	peer := flag.Bool("peer", true, "also measure Debian's Docker, downloaded to bin/peer")
	results := flag.String("results", filepath.Join("bench", "results"), "`directory` for the JSON report")
	keep := flag.Bool("keep", false, "leave the last lab up")
	flag.Parse()

	o := bench.Options{Runs: *runs, Out: os.Stderr}
	if *only != "" {
		o.Only, err = regexp.Compile(*only)
		if err != nil {
			return err
		}
	}

	root, err := lab.FindRoot()
	if err != nil {
		return err
	}

	l, err := lab.Open(root)
	if err != nil {
		return err
	}
	if err := l.CheckBuilt(); err != nil {
		return err
	}

	if *peer {
		docker, err := bench.Docker(ctx, filepath.Join(root, "bin", "peer"))
		if err != nil {
			return fmt.Errorf("%w (with -peer=false Shoal is measured alone)", err)
		}

		o.Sides = []bench.Side{{Name: "Shoal"}, docker}
	}

	if !*keep {
		cleanUp := bench.PeerCleanup()
		defer func() {
			if derr := l.Down(context.WithoutCancel(ctx)); err == nil {
				err = cmp.Or(derr, cleanUp())
			}
		}()
	}

	r := &bench.Report{
		Command: "bench " + strings.Join(os.Args[1:], " "),
		When:    time.Now(),
		Machine: bench.ThisMachine(),
	}
	interrupted := bench.Run(ctx, l, o, r)
	if err := r.Print(os.Stdout); err != nil {
		return err
	}
	if interrupted != nil { // partial results are printed but not saved
		return interrupted
	}

	file, err := r.Save(*results)
	if err != nil {
		return err
	}

	fmt.Println("\nsaved to", file)
	if len(r.Failed) > 0 {
		return fmt.Errorf("%d measurements failed", len(r.Failed))
	}

	return nil
}
