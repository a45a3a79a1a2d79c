package daemon

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/sleep"
)

const (
	sleepPollInterval = 50 * time.Millisecond
	// maxWakeWait covers the wait for memory and the start, after each of which the swarm gives up by itself.
	maxWakeWait = 2*sleep.MaxWakeTime + MaxSilence
)

// FetchSleep returns the sleep of a stack.
func FetchSleep(ctx context.Context, cli command.Cli, stack string) (state shoalapi.StackSleep, err error) {
	_, err = GetJSON(ctx, cli, shoalapi.PathStackSleep.For(stack), &state)
	return state, WithoutPreamble(err)
}

// WaitForSleep returns the sleep of a stack once that has left the state from. It calls onReason with each new reason
// for a delay.
func WaitForSleep(
	ctx context.Context,
	cli command.Cli,
	stack string,
	from shoalapi.SleepState,
	onReason func(string),
) (state shoalapi.StackSleep, err error) {
	heardAt := time.Now()
	err = Poll(ctx, sleepPollInterval, func() (bool, error) {
		next, err := FetchSleep(ctx, cli, stack)
		if err != nil && time.Since(heardAt) < MaxSilence { // a new leader goes on
			return false, nil
		}

		if next.State == from && next.Reason != state.Reason && next.Reason != "" {
			onReason(next.Reason)
		}
		state, heardAt = next, time.Now()
		return state.State != from, err
	})
	return state, err
}

// WakeStack wakes a stack, and waits until its services have started or have had their time for that. It does nothing
// to a stack that is awake.
func WakeStack(ctx context.Context, cli command.Cli, stack string, isForced bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, maxWakeWait,
		fmt.Errorf("stack %s has not woken: see 'shoal status %[1]s'", stack))
	defer cancel()

	path := shoalapi.PathStackWake.For(stack)
	if isForced {
		path += "?force=1"
	}
	if err := SendJSON(ctx, cli, http.MethodPost, path, struct{}{}, nil); err != nil {
		return WithoutPreamble(err)
	}

	var shortage string
	state, err := WaitForSleep(ctx, cli, stack, shoalapi.Waking, func(reason string) {
		shortage = reason
		fmt.Fprintf(cli.Err(), "Stack %s waits, because\n  %s.\n", stack, reason)
	})
	if err != nil || state.State == shoalapi.Awake {
		return err
	}

	if shortage == "" {
		return fmt.Errorf("stack %s was put to sleep again meanwhile", stack)
	}
	return fmt.Errorf("stack %s has not woken for lack of memory: put another stack to sleep, or use "+
		"'shoal stack wake --force %[1]s'", stack)
}

// WakeIfAsleep wakes a stack for a command that needs a running task, and tells the user.
func WakeIfAsleep(ctx context.Context, cli command.Cli, stack string) error {
	// After an error, the command finds out by itself whether a task runs.
	if state, err := FetchSleep(ctx, cli, stack); err != nil || state.State == shoalapi.Awake {
		return nil
	}

	fmt.Fprintf(cli.Err(), "Waking stack %s\n", stack)
	return WakeStack(ctx, cli, stack, false)
}
