// Command hollow benchmarks managers with many simulated nodes. It needs root and re-executes itself in new
// network and mount namespaces.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"shoal.dev/shoal/bench"
	"shoal.dev/shoal/bench/scale"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "hollow:", err)
		os.Exit(1)
	}
}

// envIsolated is set in the environment of the re-executed process.
const envIsolated = "SHOAL_BENCH_ALONE"

func run(ctx context.Context) error {
	if len(os.Args) == 4 && os.Args[1] == scale.ManagerCommand {
		return scale.RunManager(ctx, os.Args[2], os.Args[3])
	}

	o := scale.HollowOptions{Out: os.Stderr}
	flag.IntVar(&o.Nodes, "nodes", 200, "number of simulated nodes")
	flag.IntVar(&o.Services, "services", 10_000, "number of services")
	flag.IntVar(&o.Tasks, "tasks", 100_000, "total number of tasks")
	flag.IntVar(&o.Runs, "runs", 5, "number of times each request is timed")
	flag.StringVar(&o.Profile, "profile", "", "`directory` for profiles of the manager")
	flag.StringVar(&o.Base, "base", "", "`directory` with an older shoald, to compare the managers at rest")
	flag.IntVar(&o.Busy, "busy", 0, "number of busy loops beside the restart; skips the timing of requests")
	flag.BoolVar(&o.Storm, "storm", false,
		"kill the leader of three managers, restart all, and fail unless nodes and tasks are unharmed")
	results := flag.String("results", filepath.Join("bench", "results"),
		"`directory` for the JSON report; empty for none")
	flag.Parse()

	if o.Storm && (o.Base != "" || o.Busy > 0) {
		return errors.New("-storm takes neither -base nor -busy")
	}

	if os.Getenv(envIsolated) == "" {
		self, err := os.Executable()
		if err != nil {
			return err
		}

		c := exec.CommandContext(ctx, self, os.Args[1:]...)
		c.Stdout, c.Stderr = os.Stdout, os.Stderr
		c.Env = append(os.Environ(), envIsolated+"=1")
		c.Cancel = func() error { return c.Process.Signal(syscall.SIGTERM) }
		c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS}
		return c.Run()
	}

	r := &bench.Report{
		Command: "hollow " + strings.Join(os.Args[1:], " "),
		When:    time.Now(),
		Machine: bench.ThisMachine(),
	}
	err := scale.Hollow(ctx, o, r)
	if perr := r.Print(os.Stdout); err != nil || perr != nil {
		return errors.Join(err, perr)
	}
	if *results == "" {
		return nil
	}

	file, err := r.Save(*results)
	if err != nil {
		return err
	}

	fmt.Println("\nsaved to", file)
	return nil
}
