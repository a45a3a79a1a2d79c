package daemon

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/docker/cli/cli/command"
)

// finishTimeout is how long an interrupted command goes on sending.
const finishTimeout = time.Minute

// Finish calls send, which makes changes that belong together, and lets it go on if ctx ends or the terminal is lost.
// It then prints whether all was sent, and returns the cause of ctx's end. send must be safe to repeat.
func Finish(ctx context.Context, cli command.Cli, send func(context.Context) error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	lost := make(chan os.Signal, 1)
	signal.Notify(lost, syscall.SIGHUP, syscall.SIGPIPE)
	defer signal.Stop(lost)

	sendCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()

	done := make(chan error, 1)
	go func() { done <- send(sendCtx) }()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	}

	fmt.Fprintln(cli.Err(), "Interrupted: sending the remaining changes first. Two more interrupts stop\n"+
		"at once; the same command then completes the work.")
	defer time.AfterFunc(finishTimeout, cancel).Stop()

	if err := <-done; err != nil {
		fmt.Fprintf(cli.Err(), "%v\nNot all changes were sent: run the same command again.\n", err)
	} else {
		fmt.Fprintln(cli.Err(), "The swarm has all changes, and carries them out.")
	}

	return context.Cause(ctx)
}
