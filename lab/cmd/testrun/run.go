package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// runner runs tests and counts their results.
type runner struct {
	counter   *counter
	root      string
	test2json string // the path of Go's tool
	timeout   string // of one job
}

// runQuick leaves all to go test, which caches results.
func runQuick(ctx context.Context, c *counter) error {
	return countEvents(c, "all", command(ctx, "go", "test", "-json", "-vet=off", "-short", "./..."))
}

// runJobs builds the jobs' programs and runs them, up to labsAtOnce labs beside the other packages. If that is 0, the
// speed decides: the long tests measure time, so they run one after another.
func runJobs(ctx context.Context, c *counter, jobs []job, speed string, labsAtOnce int) error {
	fmt.Println("Building the tests; the first time, that takes some minutes.")
	for _, args := range planBuilds(jobs) {
		build := command(ctx, args...)
		build.Stdout = os.Stdout
		if err := build.Run(); err != nil {
			return fmt.Errorf("building the tests: %w", err)
		}
	}

	root, err := os.Getwd()
	if err != nil {
		return err
	}

	tool, err := command(ctx, "go", "tool", "-n", "test2json").Output()
	if err != nil {
		return fmt.Errorf("go tool test2json: %w", err)
	}

	r := runner{counter: c, root: root, test2json: strings.TrimSpace(string(tool))}
	r.timeout = "15m"
	atOnce := min(runtime.NumCPU(), 8)
	if speed == thorough {
		r.timeout, atOnce = "3h", 1
		if labsAtOnce == 0 {
			return r.runAll(ctx, jobs, 1)
		}
	}

	labs := slices.DeleteFunc(slices.Clone(jobs), func(j job) bool { return !j.isLab() })
	others := slices.DeleteFunc(slices.Clone(jobs), job.isLab)

	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return r.runAll(ctx, labs, cmp.Or(labsAtOnce, atOnce)) })
	g.Go(func() error { return r.runAll(ctx, others, atOnce) })
	return g.Wait()
}

func (r runner) runAll(ctx context.Context, jobs []job, atOnce int) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(atOnce)
	for _, j := range jobs {
		g.Go(func() error { return r.runJob(ctx, j) })
	}
	return g.Wait()
}

func (r runner) runJob(ctx context.Context, j job) error {
	wrapper := []string{"nice"} // the labs have deadlines, so all else yields to them
	if j.isLab() {
		wrapper = []string{filepath.Join(r.root, "bin", "lab"), "apart"}
	}

	cmd := command(ctx, append(wrapper, r.test2json, "-t", "-p", j.name, filepath.Join(r.root, j.program()),
		"-test.v=test2json", "-test.paniconexit0", "-test.timeout="+r.timeout,
		"-test.run="+j.run, "-test.skip="+j.skip)...)
	cmd.Dir = filepath.Join(r.root, j.pkg.dir)
	cmd.Env = append(cmd.Env, "PWD="+cmd.Dir)
	return countEvents(r.counter, j.name, cmd)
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

// countEvents runs a command that prints the events of go test -json. Failed tests are not an error; failing to run
// them is.
func countEvents(c *counter, name string, cmd *exec.Cmd) error {
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}

	failed, readErr := c.read(out)
	err = cmd.Wait()
	if readErr != nil {
		return readErr
	}

	var exit *exec.ExitError
	if err != nil && (!errors.As(err, &exit) || !failed) {
		return fmt.Errorf("%s: %w", name, err)
	}

	c.addCost(name, cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
	return nil
}
