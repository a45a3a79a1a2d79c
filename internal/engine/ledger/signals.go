package ledger

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
)

// defaultGracePeriod is Docker's default delay between the stop signal and SIGKILL.
const defaultGracePeriod = 10 * time.Second

// stopSettings returns the stop signal and grace period, from o, c's config or Docker's defaults, in that order. A
// negative grace period is unlimited.
func stopSettings(c *Container, o engine.StopOptions) (unix.Signal, time.Duration, error) {
	name := o.Signal
	if name == "" {
		name = c.Config.StopSignal
	}

	if name == "" {
		name = "SIGTERM"
	}

	grace := defaultGracePeriod
	if c.Config.StopTimeout != nil {
		grace = time.Duration(*c.Config.StopTimeout) * time.Second
	}

	if o.Timeout != nil {
		grace = *o.Timeout
	}

	s, err := ParseSignal(name)
	return s, grace, err
}

// StopRule returns the signal that asks c to stop, and how long it may take; a negative time is unlimited. A container
// whose settings are unknown or invalid gets Docker's defaults.
func (c *Container) StopRule() (unix.Signal, time.Duration) {
	if c.Config != nil {
		if signal, grace, err := stopSettings(c, engine.StopOptions{}); err == nil {
			return signal, grace
		}
	}

	return unix.SIGTERM, defaultGracePeriod
}

// IsStopSignal reports whether s counts as a request to stop c: it is SIGKILL or c's stop signal.
func IsStopSignal(c *Container, s unix.Signal) bool {
	stop, _, err := stopSettings(c, engine.StopOptions{})
	return s == unix.SIGKILL || err == nil && s == stop
}

// ParseSignal parses a signal number, or a name with or without the SIG prefix.
func ParseSignal(s string) (unix.Signal, error) {
	invalid := Errorf(errdefs.ErrInvalidArgument, "invalid signal: %s", s)
	if n, err := strconv.Atoi(s); err == nil {
		if n <= 0 || n > 64 {
			return 0, invalid
		}

		return unix.Signal(n), nil
	}

	name := strings.TrimPrefix(strings.ToUpper(s), "SIG")

	const realtimeMin, realtimeMax = 34, 64 // glibc's values, as in Docker
	for prefix, base := range map[string]int{"RTMIN": realtimeMin, "RTMAX": realtimeMax} {
		offset, ok := strings.CutPrefix(name, prefix)
		if !ok {
			continue
		}

		n, err := strconv.Atoi(cmp.Or(offset, "0"))
		if err != nil || base+n < realtimeMin || base+n > realtimeMax {
			return 0, invalid
		}

		return unix.Signal(base + n), nil
	}

	aliases := map[string]string{"CLD": "CHLD", "IOT": "ABRT", "POLL": "IO"}
	if n := unix.SignalNum("SIG" + cmp.Or(aliases[name], name)); n != 0 {
		return n, nil
	}

	return 0, invalid
}

// ExitActions returns the events to emit for a container that has exited.
func ExitActions(c *Container) []Action {
	var list []Action
	if c.State.OOMKilled {
		list = append(list, Action{Name: "oom"})
	}

	attributes := map[string]string{
		"exitCode":     fmt.Sprint(c.State.ExitCode),
		"execDuration": fmt.Sprint(int(c.State.FinishedAt.Sub(c.State.StartedAt).Seconds())),
	}
	if c.State.Status == container.StateRestarting || c.State.Keep {
		attributes["restarting"] = "true"
	}
	return append(list, Action{Name: "die", Attributes: attributes})
}

// RemoveRunningError returns the error for removing an active container without force.
func RemoveRunningError(c *Container) error {
	if c.State.Status == container.StatePaused {
		return Errorf(errdefs.ErrConflict,
			"cannot remove container %q: container is paused and must be unpaused first", "/"+c.Name)
	}
	return Errorf(errdefs.ErrConflict,
		"cannot remove container %q: container is %s: stop the container before removing or force remove",
		"/"+c.Name, c.State.Status)
}
