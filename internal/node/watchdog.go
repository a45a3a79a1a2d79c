package node

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"time"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// defaultWatchdogTimeout is how long systemd waits for a keep-alive message, unless the unit sets WatchdogSec.
	defaultWatchdogTimeout = 2 * time.Minute
	// keepAlivesPerTimeout is high, so that a pause of nearly the whole timeout is survived whenever it begins.
	keepAlivesPerTimeout = 12
)

// takeWatchdogTimeout returns the unit's WatchdogSec, or the default. It removes systemd's variables from the
// environment, because they are not meant for child processes.
func takeWatchdogTimeout() time.Duration {
	microseconds, err := strconv.ParseInt(os.Getenv("WATCHDOG_USEC"), 10, 53) // more would overflow a Duration
	os.Unsetenv("WATCHDOG_USEC")
	os.Unsetenv("WATCHDOG_PID")

	if err != nil || microseconds <= 0 {
		return defaultWatchdogTimeout
	}
	return time.Duration(microseconds) * time.Microsecond
}

// startWatchdog has systemd restart the daemon if it hangs. It does nothing without systemd's socket.
func (n *localNode) startWatchdog(socket string, timeout time.Duration) {
	if socket == "" {
		return
	}

	w := watchdog{
		timeout: timeout,
		probes:  n.listLivenessProbes(),
		notify:  func(message string) error { return notifySystemd(socket, message) },
		log:     n.log,
	}
	n.spawn(w.run)
}

// livenessProbe is a call that needs the central lock of one part of the daemon. Only whether it returns matters: a
// restart does not cure an error, such as a full disk. It must not depend on another node.
type livenessProbe struct {
	part string
	call func(context.Context)
}

func (n *localNode) listLivenessProbes() []livenessProbe {
	return []livenessProbe{
		{"container engine", func(ctx context.Context) { _, _ = n.engine.List(ctx, engine.ListOptions{}) }},
		{"network", func(context.Context) { n.machine.PingNetwork() }},
		{"agent", func(context.Context) {
			if m := n.member.Load(); m != nil && m.agent.Load() != nil {
				_, _ = m.agent.Load().DesiredNetwork()
			}
		}},
		{"cluster state", func(context.Context) {
			if m := n.manager(); m != nil {
				m.Store().Snapshot()
			}
		}},
	}
}

// watchdog sends systemd keep-alive messages while the daemon works. systemd restarts a daemon that does not run at
// all after one timeout, and a daemon with a blocked probe after two.
type watchdog struct {
	timeout time.Duration
	probes  []livenessProbe
	notify  func(message string) error
	log     *slog.Logger
}

// run calls the probes in turn, one for each keep-alive message, until ctx is done.
func (w watchdog) run(ctx context.Context) error {
	for i := 0; ctx.Err() == nil; i++ {
		w.awaitProbe(ctx, w.probes[i%len(w.probes)])
	}
	return nil
}

// awaitProbe calls a probe and waits for it. It sends keep-alive messages meanwhile, but only for one timeout.
func (w watchdog) awaitProbe(ctx context.Context, probe livenessProbe) {
	running, returned := context.WithCancel(ctx)
	go func() {
		defer returned()
		probe.call(ctx)
	}()

	// WATCHDOG_USEC turns the watchdog on. The unit cannot do that, since it stays when an upgrade is rolled back to a
	// version that sends no keep-alive messages.
	keepAlive := fmt.Sprintf("WATCHDOG_USEC=%d\nWATCHDOG=1", w.timeout.Microseconds())
	for range keepAlivesPerTimeout {
		if err := w.notify(keepAlive); err != nil {
			w.log.Warn("cannot send a keep-alive message to systemd", "error", err)
		}

		_ = wait.Sleep(ctx, w.timeout/keepAlivesPerTimeout)
		if running.Err() != nil {
			return
		}
	}

	w.log.Error("a part of the daemon hangs; systemd restarts the daemon unless it recovers",
		"part", probe.part, "for", w.timeout)
	<-running.Done()
}
