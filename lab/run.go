package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// run runs a command. An error includes the command line and its output.
func run(ctx context.Context, name string, args ...string) error {
	_, err := output(ctx, name, args...)
	return err
}

// output works like run, but also returns the trimmed combined output.
func output(ctx context.Context, name string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err != nil {
		return text, fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, text)
	}
	return text, nil
}

// ip runs ip(8) once per command, stopping at the first failure.
func ip(ctx context.Context, commands ...string) error {
	for _, c := range commands {
		if err := run(ctx, "ip", strings.Fields(c)...); err != nil {
			return err
		}
	}
	return nil
}

// Wait polls cond every 20 ms until it returns nil. If ctx expires first, Wait returns cond's last error, prefixed
// with what. cond can stop the wait early with [GiveUp].
func Wait(ctx context.Context, what string, cond func(context.Context) error) error {
	return poll(ctx, what, func(time.Duration) time.Duration { return minPause }, cond)
}

// WaitPatiently is [Wait] for a cond that starts a program. Its pauses grow with the time that has passed, up to half
// a second, so it notices the end of a long wait later and costs a fraction of the CPU time.
func WaitPatiently(ctx context.Context, what string, cond func(context.Context) error) error {
	return poll(ctx, what, func(waited time.Duration) time.Duration {
		return min(max(waited/4, minPause), 500*time.Millisecond)
	}, cond)
}

const minPause = 20 * time.Millisecond

// poll calls cond until it returns nil. pause returns the time from the start of one call to the next.
func poll(
	ctx context.Context,
	what string,
	pause func(waited time.Duration) time.Duration,
	cond func(context.Context) error,
) error {
	start := time.Now()
	var last error
	for {
		next := time.After(pause(time.Since(start)))
		err := cond(ctx)
		if err == nil {
			return nil
		}

		// An error caused by ctx expiring would hide the real reason.
		if ctx.Err() == nil || last == nil {
			last = err
		}

		var final permanentError
		if errors.As(err, &final) {
			return fmt.Errorf("%s: %w", what, final.error)
		}

		select {
		case <-ctx.Done():
			return fmt.Errorf("%s: timed out after %s: %w", what, time.Since(start).Round(100*time.Millisecond), last)
		case <-next:
		}
	}
}

type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// GiveUp marks err as permanent, so that [Wait] returns it immediately.
func GiveUp(err error) error { return permanentError{err} }

// nsPath returns the path of a named network namespace.
// nsPath returns the file of a namespace, given its name or that file.
func nsPath(namespace string) string {
	if filepath.IsAbs(namespace) {
		return namespace
	}
	return filepath.Join("/run/netns", namespace)
}

// command returns a command that runs with a host's network and hostname, but the machine's files, processes and
// cgroups. It avoids `ip netns exec`, whose new /sys would hide the cgroups. Each wrapper execs the next, so the PID
// that the caller sees is the program's.
func command(ctx context.Context, namespace string, args ...string) *exec.Cmd {
	enter := []string{"--net=" + nsPath(namespace), "unshare", "--uts", "sh", "-c", `hostname "$0" && exec "$@"`,
		portName(namespace)}
	return exec.CommandContext(ctx, "nsenter", append(enter, args...)...)
}

// Command returns a command that runs on host n, or in the outside client's namespace if n is 0.
func (l *Lab) Command(ctx context.Context, n int, args ...string) *exec.Cmd {
	namespace := ClientNamespace
	if n > 0 {
		namespace = l.Host(n).Namespace
	}

	cmd := command(ctx, namespace, args...)
	cmd.Dir = l.Root
	cmd.WaitDelay = 5 * time.Second // children of a killed shell may keep its output open
	return cmd
}

// tail returns the last lines of a file, or the text of the read error, for use in error messages.
func tail(file string, lines int) string {
	data, err := os.ReadFile(file)
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimRight(string(data), "\n"), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
