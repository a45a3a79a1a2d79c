// Command twin plays histories under Docker and under Shoal, and reports where Shoal differs.
//
//	twin -first 1000 -count 400    draws histories from seeds, and shrinks one for each new kind of fault
//	twin FILE...                   plays cases, and fails unless they show what their files say
//
// `make twin` builds and calls it. docs/internals/twins.md tells how to read its output.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"shoal.dev/shoal/lab"
)

// options are the flags of the command.
type options struct {
	first, count uint64
	labs         int
	shrinks      bool
	isStored     bool
	updates      bool
	isVerbose    bool
}

// labsPerCore is high because a history mostly waits: Shoal watches each release for some seconds.
const labsPerCore = 3

func main() {
	var o options
	flag.Uint64Var(&o.first, "first", 1, "the first `seed`")
	flag.Uint64Var(&o.count, "count", 1, "the `number` of seeds")
	flag.IntVar(&o.labs, "labs", 0, "play this `number` of histories at once; by default three for each core")
	flag.BoolVar(&o.shrinks, "shrink", true, "shrink one history for each signature that no known fault has")
	flag.BoolVar(&o.isStored, "stored", false, "take Docker's facts from the cases' files, and start no dockerd")
	flag.BoolVar(&o.updates, "update", false, "write what the cases have shown into their files")
	flag.BoolVar(&o.isVerbose, "v", false, "print the commands and their output, also for a case that passes")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, o, flag.Args())
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "twin:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options, files []string) error {
	root, err := lab.FindRoot()
	if err != nil {
		return err
	}
	l, err := lab.Open(root)
	if err != nil {
		return err
	}

	if engine := os.Getenv(engineEnv); engine != "" {
		return playSide(ctx, l, engine)
	}
	if len(files) == 0 && (o.isStored || o.updates) {
		return errors.New("-stored and -update are for cases: name their files")
	}
	if o.labs <= 0 {
		o.labs = labsPerCore * runtime.NumCPU()
	}

	p, err := newPlayer(ctx, l, !o.isStored)
	if err != nil {
		return err
	}
	if len(files) > 0 {
		return checkCases(ctx, p, o, files)
	}
	return explore(ctx, p, o)
}
