//go:build linux

// Command image is shoal-try, the entry point of the image that `make image` builds. It turns a privileged container
// into a one-node swarm with the quickstart's site and the console. Its arguments are passed to shoald.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

const (
	daemonLog   = "/var/lib/shoal/shoald.log"
	exampleFile = "/examples/quickstart/compose.yaml"

	startTimeout  = 3 * time.Minute
	deployTimeout = 10 * time.Minute
	stopTimeout   = 30 * time.Second
	pollInterval  = 200 * time.Millisecond
	logTailBytes  = 2000
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	isInterrupted := ctx.Err() != nil
	stop()

	if err != nil && !isInterrupted {
		fmt.Fprintln(os.Stderr, "Error:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, daemonArgs []string) error {
	if err := prepareContainer(); err != nil {
		return err
	}
	if err := checkKernel(ctx); err != nil {
		return err
	}

	// Whichever part ends first stops the other, and supplies the error.
	ctx, cancel := context.WithCancelCause(ctx)
	daemonEnded := make(chan struct{})
	go func() {
		defer close(daemonEnded)
		cancel(runDaemon(ctx, daemonArgs))
	}()

	cancel(serve(ctx))
	<-daemonEnded
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// runDaemon runs shoald until ctx ends. Its error quotes the end of the log.
func runDaemon(ctx context.Context, args []string) error {
	log, err := os.Create(daemonLog)
	if err != nil {
		return err
	}
	defer log.Close()

	// Nothing rotates the log, so it gets only the problems.
	cmd := exec.CommandContext(ctx, "shoald", append([]string{"--group=root", "--log-level=warn"}, args...)...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = stopTimeout
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // or Ctrl-C would be a second signal
	if !hasCgroupV2() {
		// Docker mounts only the container's part of each hierarchy. The paths in /proc must be relative to that.
		cmd.SysProcAttr.Cloneflags = syscall.CLONE_NEWCGROUP
	}

	if err := cmd.Start(); err != nil {
		return err
	}

	_ = cmd.Wait() // every end is an error here
	output, _ := os.ReadFile(daemonLog)
	return fmt.Errorf("shoald has ended with %s:\n%s", cmd.ProcessState, output[max(0, len(output)-logTailBytes):])
}

// serve sets up the swarm at the first start, and then runs the console.
func serve(ctx context.Context) error {
	state, err := awaitOutput(ctx, "info", "--format", "{{.Swarm.LocalNodeState}}")
	if err != nil {
		return err
	}

	if state == "inactive" {
		// The container may get another address at its next start.
		if _, err := runClient(ctx, "swarm", "init", "--advertise-addr", "127.0.0.1"); err != nil {
			return err
		}
		deployExample(ctx)
	}

	if _, err := awaitOutput(ctx, "node", "ls", "--quiet"); err != nil {
		return err
	}
	return runConsole(ctx)
}

// deployExample deploys the site. A failure is only reported, since the swarm is of use without the site.
func deployExample(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, deployTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "shoal", "deploy", "-f", exampleFile)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		fmt.Printf("\nThe example is not deployed. To try again, run:\n  docker exec shoal shoal deploy -f %s\n\n",
			exampleFile)
		return
	}

	fmt.Print("\nThe site is at http://127.0.0.1:8080\n\n")
}

// runClient runs shoal, and returns its output even if it fails.
func runClient(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "shoal", args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("shoal %s: %w: %s", strings.Join(args, " "), err, stderr.String())
	}
	return strings.TrimSpace(string(out)), err
}

// awaitOutput repeats a client's command until it succeeds and prints something.
func awaitOutput(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	for {
		out, err := runClient(ctx, args...)
		if err == nil && out != "" {
			return out, nil
		}
		if wait.Sleep(ctx, pollInterval) != nil {
			return "", errors.Join(fmt.Errorf("shoald is not ready after %s; see %s", startTimeout, daemonLog), err)
		}
	}
}
