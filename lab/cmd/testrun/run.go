package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

// fewerGCs is the environment of the compiler and the linker, as FEWER_GCS in the Makefile.
var fewerGCs = []string{"GOGC=300", "GOMEMLIMIT=6GiB"}

// maxJobs limits how many jobs of one kind run at once by default.
const maxJobs = 8

// runner runs tests and counts their results.
type runner struct {
	counter      *counter
	root         string
	test2json    string // the path of Go's tool
	timeout      string // of one job
	labs, others int    // how many jobs of each kind run at once
	journal      *journal
	progress     *jobProgress

	// yieldToLabs keeps the race detector's load from the labs, which have deadlines. Beside other work on the machine
	// it would starve the tests, so make test does without.
	yieldToLabs bool
}

// runQuick leaves the work to go test, which caches results.
func runQuick(ctx context.Context, c *counter, commands [][]string) error {
	test := func(name string, args []string) error {
		cmd := command(ctx, slices.Concat([]string{"go", "test", "-json", "-vet=off", "-short"}, args)...)
		_, err := countEvents(c, name, cmd, io.Discard)
		return err
	}

	// The first command runs alone, or several would compile the same dependencies at once.
	if err := test("all other packages", commands[0]); err != nil {
		return err
	}

	var g errgroup.Group
	g.SetLimit(min(runtime.NumCPU(), maxJobs))
	for _, args := range commands[1:] {
		g.Go(func() error { return test(args[len(args)-1], args) })
	}
	return g.Wait()
}

// newRunner returns a runner of labsAtOnce labs beside the other packages or, if that is 0, of one for each core.
func newRunner(ctx context.Context, c *counter, speed string, labsAtOnce int) (*runner, error) {
	root, err := os.Getwd()
	if err != nil {
		return nil, err
	}

	tool, err := command(ctx, "go", "tool", "-n", "test2json").Output()
	if err != nil {
		return nil, fmt.Errorf("go tool test2json: %w", err)
	}

	cores := min(runtime.NumCPU(), maxJobs)
	r := &runner{
		counter:     c,
		root:        root,
		test2json:   strings.TrimSpace(string(tool)),
		timeout:     "30m",
		labs:        cmp.Or(labsAtOnce, cores),
		others:      cores,
		yieldToLabs: speed != usual,
	}
	switch speed {
	case full:
		r.timeout = "50m" // the client's job has minutes of simulations, and yields to the labs
	case thorough:
		r.timeout = "3h"
		if os.Getenv("SHOAL_DURATION") != "" {
			r.timeout = "0" // the caller has chosen how long the tests go on
		}
	}

	return r, nil
}

// runJobs builds the jobs' programs and runs them: the labs beside the other packages, then those that must be alone.
// The labs mostly wait, so they start while the other programs are still being built.
func (r *runner) runJobs(ctx context.Context, jobs []job) error {
	if err := r.buildPrograms(ctx, filter(jobs, job.isLab)); err != nil {
		return err
	}

	r.progress = &jobProgress{total: len(jobs)}
	stop := showProgress(ctx, r.counter, r.progress.String)
	defer stop()

	alone := filter(jobs, func(j job) bool { return j.alone })
	labs := filter(jobs, func(j job) bool { return !j.alone && j.isLab() })
	others := filter(jobs, func(j job) bool { return !j.alone && !j.isLab() })

	g, shared := errgroup.WithContext(ctx)
	g.Go(func() error { return r.runAll(shared, labs, r.labs) })
	g.Go(func() error {
		if err := r.buildPrograms(shared, filter(jobs, func(j job) bool { return !j.isLab() })); err != nil {
			return err
		}
		return r.runAll(shared, putLongestFirst(others), r.others)
	})
	if err := g.Wait(); err != nil {
		return err
	}

	return r.runAll(ctx, alone, 1)
}

func (r *runner) buildPrograms(ctx context.Context, jobs []job) error {
	if len(jobs) == 0 {
		return nil
	}

	r.counter.printLine("Building tests; the first time, that takes some minutes.")
	began := time.Now()
	stop := showProgress(ctx, r.counter, func() string { return describeBuild(jobs, began) })
	defer stop()

	var cpu time.Duration
	for _, args := range planBuilds(jobs) {
		if r.yieldToLabs {
			args = append([]string{"nice"}, args...)
		}

		build := command(ctx, args...)
		build.Env = append(build.Env, fewerGCs...)
		build.Stdout = os.Stdout
		if err := build.Run(); err != nil {
			return fmt.Errorf("building the tests: %w", err)
		}

		cpu += build.ProcessState.UserTime() + build.ProcessState.SystemTime()
	}

	r.counter.addCost("building the tests", cpu)
	return nil
}

func (r *runner) runAll(ctx context.Context, jobs []job, atOnce int) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(atOnce)
	for _, j := range jobs {
		g.Go(func() error { return r.runJob(ctx, j) })
	}
	return g.Wait()
}

// runJob returns an error only if the whole run must end.
func (r *runner) runJob(ctx context.Context, j job) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}

	r.progress.begin(j)
	defer r.progress.end(j)

	return r.journal.record(ctx, j, func(events io.Writer) bool {
		passed, err := countEvents(r.counter, j.name, r.newJobCommand(ctx, j), events)
		if err != nil && ctx.Err() == nil {
			r.counter.addError(j.name, err)
		}
		return passed
	})
}

func (r *runner) newJobCommand(ctx context.Context, j job) *exec.Cmd {
	var wrapper []string
	switch {
	case j.isLab():
		wrapper = []string{filepath.Join(r.root, "bin", "lab"), "apart"}
	case r.yieldToLabs && !j.alone:
		wrapper = []string{"nice"}
	}

	cmd := command(ctx, append(wrapper, r.test2json, "-t", "-p", j.name, filepath.Join(r.root, j.program()),
		"-test.v=test2json", "-test.paniconexit0", "-test.timeout="+r.timeout,
		"-test.run="+j.run, "-test.skip="+j.skip)...)
	cmd.Dir = filepath.Join(r.root, j.pkg.dir)
	cmd.Env = append(cmd.Env, "PWD="+cmd.Dir)
	if j.mayCollectLess() {
		cmd.Env = append(cmd.Env, "GOGC=300")
	}

	// test2json ignores an interrupt, so a shard's limit must reach the test program as Ctrl-C would: by its group.
	if j.shard != "" {
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	}

	return cmd
}

// command returns a command whose builds share the cache with those of the Makefile.
func command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = time.Minute
	cmd.Stderr = os.Stderr

	cgo := "CGO_ENABLED=0"
	if slices.Contains(args, "-race=true") {
		cgo = "CGO_ENABLED=1"
	}

	cmd.Env = append(os.Environ(), cgo, "GOFLAGS=-trimpath -buildvcs=false "+os.Getenv("GOFLAGS"))
	return cmd
}

// countEvents runs a command that prints the events of go test -json, and copies them to events. Failed tests are not
// an error; failing to run them is.
func countEvents(c *counter, name string, cmd *exec.Cmd, events io.Writer) (passed bool, err error) {
	out, err := cmd.StdoutPipe()
	if err != nil {
		return false, err
	}
	if err := cmd.Start(); err != nil {
		return false, err
	}

	failed, readErr := c.read(io.TeeReader(out, events))
	out.Close() // or, after an error, the command would wait for a reader
	err = cmd.Wait()
	if readErr != nil {
		return false, readErr
	}

	var exit *exec.ExitError
	if err != nil && (!errors.As(err, &exit) || !failed) {
		return false, err
	}

	c.addCost(name, cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
	return !failed, nil
}
