// Package health implements the schedule and state machine of Docker's health checks for all engines.
//
// It runs one goroutine per watched container, and a second during a probe. It executes no commands and stores no
// records: the engine supplies a [Probe] and receives the results.
package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
)

// Docker's defaults.
const (
	defaultInterval      = 30 * time.Second
	defaultTimeout       = 30 * time.Second
	defaultStartInterval = 5 * time.Second
	defaultRetries       = 3
)

// minDuration is Docker's lower limit for the durations in a health check.
const minDuration = time.Millisecond

// maxLogEntries is the number of probe results kept, as in Docker.
const maxLogEntries = 5

// Check is a health check with Docker's defaults filled in.
type Check struct {
	Command       []string
	Interval      time.Duration // between probes, from the end of one to the start of the next
	Timeout       time.Duration // per probe, counted from when its command starts
	StartPeriod   time.Duration // time after the container's start during which failures do not count
	StartInterval time.Duration // between probes during the start period
	Retries       int           // failures in a row that make a container unhealthy
}

// FromConfig returns the health check configured in c, or nil if there is none.
func FromConfig(c *container.Config) *Check {
	h := c.Healthcheck
	if h == nil || len(h.Test) < 2 {
		return nil
	}

	check := &Check{
		Interval:      h.Interval,
		Timeout:       h.Timeout,
		StartPeriod:   h.StartPeriod,
		StartInterval: h.StartInterval,
		Retries:       h.Retries,
	}

	switch h.Test[0] {
	case "CMD":
		check.Command = h.Test[1:]
	case "CMD-SHELL":
		shell := c.Shell
		if len(shell) == 0 {
			shell = []string{"/bin/sh", "-c"}
		}

		check.Command = slices.Concat(shell, h.Test[1:])
	default: // NONE or unknown
		return nil
	}

	check.Interval = cmp.Or(check.Interval, defaultInterval)
	check.Timeout = cmp.Or(check.Timeout, defaultTimeout)
	check.StartInterval = cmp.Or(check.StartInterval, defaultStartInterval)
	check.Retries = cmp.Or(check.Retries, defaultRetries)
	return check
}

// Validate returns InvalidArgument for a config that Docker rejects, and for a test without a command.
func Validate(h *container.HealthConfig) error {
	if h == nil {
		return nil
	}

	invalid := func(format string, args ...any) error {
		return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(format, args...))
	}

	for _, d := range []struct {
		name  string
		value time.Duration
	}{
		{"Interval", h.Interval},
		{"Timeout", h.Timeout},
		{"StartPeriod", h.StartPeriod},
		{"StartInterval", h.StartInterval},
	} {
		if d.value != 0 && d.value < minDuration {
			return invalid("%s in Healthcheck cannot be less than %s", d.name, minDuration)
		}
	}

	if h.Retries < 0 {
		return invalid("Retries in Healthcheck cannot be negative")
	}
	if len(h.Test) == 1 && (h.Test[0] == "CMD" || h.Test[0] == "CMD-SHELL") {
		return invalid("Test in Healthcheck has no command after %s", h.Test[0])
	}

	return nil
}

// MergeConfig returns own with its unset fields filled in from image, as Docker does. It modifies neither.
func MergeConfig(own, image *container.HealthConfig) *container.HealthConfig {
	if own == nil {
		return image
	}
	if image == nil {
		return own
	}

	m := *own
	if len(m.Test) == 0 {
		m.Test = image.Test
	}

	m.Interval = cmp.Or(m.Interval, image.Interval)
	m.Timeout = cmp.Or(m.Timeout, image.Timeout)
	m.StartPeriod = cmp.Or(m.StartPeriod, image.StartPeriod)
	m.StartInterval = cmp.Or(m.StartInterval, image.StartInterval)
	m.Retries = cmp.Or(m.Retries, image.Retries)
	return &m
}

// InitialHealth returns the health of a container that is starting. As in Docker, only the log carries over from the
// previous health, last, which may be nil.
func (c *Check) InitialHealth(last *container.Health) *container.Health {
	h := &container.Health{Status: container.Starting}
	if last != nil {
		h.Log = last.Log
	}
	return h
}

// nextDelay returns the time until the next probe. It never overshoots the end of the start period, so that failures
// count from that moment on.
func (c *Check) nextDelay(s container.HealthStatus, sinceStart time.Duration) time.Duration {
	left := c.StartPeriod - max(sinceStart, 0)
	switch {
	case left <= 0:
		return c.Interval
	case s == container.Starting:
		return min(c.StartInterval, left)
	default:
		return min(c.Interval, left)
	}
}

// applyResult returns the health that follows h after probe result r. It does not modify h.
func (c *Check) applyResult(h *container.Health, r *container.HealthcheckResult, started time.Time) *container.Health {
	next := &container.Health{Status: h.Status, FailingStreak: h.FailingStreak}
	next.Log = append(slices.Clone(h.Log[max(0, len(h.Log)+1-maxLogEntries):]), r)
	switch {
	case r.ExitCode == 0:
		next.Status, next.FailingStreak = container.Healthy, 0
	case h.Status == container.Starting && r.Start.Sub(started) < c.StartPeriod:
	default:
		next.FailingStreak++
		if next.FailingStreak >= c.Retries {
			next.Status = container.Unhealthy
		}
	}

	return next
}
