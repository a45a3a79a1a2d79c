package agent

import (
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/usage"
)

// This file finds work that uses no CPU, in the services that may sleep: the output of a worker, which is a task that
// listens on no port, a server's steady output, and detached execs. See docs/internals/design/sleep.md.

// maxStrayBytes is how much an idle container may receive in one round, as multicasts from its bridge.
const maxStrayBytes = 2 << 10

// minBusyRounds is how many rounds in a row show that a server runs a job.
const minBusyRounds = 2

// outputCounters is what a task has done since its start.
type outputCounters struct {
	loggedAt       time.Time
	written        uint64
	sent, received int64 // of the outside

	accepted   uint64 // connections to a server
	busyRounds int    // for how many rounds in a row a server has worked on its own
}

// countBusyRounds returns for how many rounds in a row a server has logged and written a file although nobody has
// connected to it. Less proves nothing: a health check fills logs, and an idle database takes checkpoints.
func (c outputCounters) countBusyRounds(earlier outputCounters) int {
	if c.loggedAt.Equal(earlier.loggedAt) || c.written == earlier.written || c.accepted != earlier.accepted {
		return 0
	}
	return earlier.busyRounds + 1
}

// describeSince returns what the worker has done since the earlier counters were read, or "".
func (c outputCounters) describeSince(earlier outputCounters) string {
	switch {
	case !c.loggedAt.Equal(earlier.loggedAt):
		return "has written a log line"
	case c.written != earlier.written: // it falls when a process exits that nobody waits for
		return "has written a file"
	case c.sent > earlier.sent, c.received > earlier.received+maxStrayBytes:
		return "has used a connection to the outside"
	}
	return ""
}

// workerOutput is the latest output of a service's workers. It is zero if the service has none on this node.
type workerOutput struct {
	what      string    // empty if there has been none
	at        time.Time // or else when the watch began
	sampledAt time.Time
}

// quietFor returns [sleep.Work.QuietFor]. The time after the last sample does not count, since nothing is known of it.
func (o workerOutput) quietFor() time.Duration {
	if o.sampledAt.IsZero() {
		return 0
	}
	return max(o.sampledAt.Sub(o.at), time.Nanosecond)
}

// watchWorkers notes the output of those running tasks that may sleep. It has one caller at a time.
func (a *Agent) watchWorkers(ctx context.Context, running []usage.Measurement) {
	now, previous := time.Now(), a.use.workers
	a.use.workers = nil

	for _, t := range running {
		r := a.findWatchedRunner(t.Subject)
		if r == nil {
			continue
		}

		earlier, isKnown := previous[t.ID]
		counters := r.readOutput(ctx, earlier)
		if isKnown {
			counters.busyRounds = counters.countBusyRounds(earlier)
		}
		if a.use.workers == nil {
			a.use.workers = map[string]outputCounters{}
		}
		a.use.workers[t.ID] = counters

		isServer := (&cluster.Task{Sockets: r.currentDiagnosis().sockets}).HasListener()
		a.use.edit(t.ServiceID, func(use *serviceUse) {
			switch what := counters.describeSince(earlier); {
			case isServer && counters.busyRounds >= minBusyRounds:
				use.output.what, use.output.at = "keeps writing files and log lines", now
			case isServer && use.output.what == "":
				return // a stack without a worker needs no quiet minute
			case isServer:
			case isKnown && what != "":
				use.output.what, use.output.at = what, now
			case use.output.at.IsZero():
				use.output.at = now
			}
			use.output.sampledAt = now
		})
	}

	a.use.mu.Lock()
	defer a.use.mu.Unlock()

	for _, use := range a.use.services {
		if !use.output.sampledAt.Equal(now) {
			use.output = workerOutput{}
		}
	}
}

// findWatchedRunner returns the runner of a replica that may sleep, or else nil.
func (a *Agent) findWatchedRunner(t usage.Subject) *runner {
	if !a.use.edit(t.ServiceID, func(*serviceUse) {}) {
		return nil
	}

	r := a.findRunner(t.ID)
	if r == nil || r.currentTask().IsSide() {
		return nil
	}
	return r
}

// readOutput returns the counters of the task's container. What cannot be read, as the log of some log drivers, keeps
// its value in c. The log and the files leave out health checks and other execs.
func (r *runner) readOutput(ctx context.Context, c outputCounters) outputCounters {
	cfg, status := &r.agent.cfg, r.containerStatus()
	if status == nil {
		return c
	}

	lastLine := engine.LogOptions{Stdout: true, Stderr: true, Tail: 1}
	_ = cfg.Engine.Logs(ctx, status.ContainerID, lastLine, func(l engine.LogLine) error {
		c.loggedAt = l.Time
		return nil
	})

	if activity, err := cfg.Engine.Activity(ctx, status.ContainerID); err == nil {
		c.written = activity.WrittenBytes
	}

	if contacts, err := cfg.Engine.Contacts(ctx, status.ContainerID); err == nil {
		c.accepted = contacts.Accepted
	}

	if cfg.CountOutsideData != nil {
		if sent, received, err := cfg.CountOutsideData(status.PID); err == nil {
			c.sent, c.received = sent, received
		}
	}
	return c
}

// FollowExec keeps the stack of a container awake until a detached exec has ended. labels is as for
// [Agent.OpenSession].
func (a *Agent) FollowExec(labels map[string]string, execID string) {
	r := a.findRunner(labels[labelTaskID])
	if r != nil {
		a.use.edit(r.currentTask().ServiceID, func(u *serviceUse) { u.execs = append(u.execs, execID) })
	}
}

// dropEndedExecs stops following the detached execs that have ended.
func (a *Agent) dropEndedExecs(ctx context.Context) {
	var serviceByExec map[string]string
	a.use.mu.Lock()
	for service, use := range a.use.services {
		for _, id := range use.execs {
			if serviceByExec == nil {
				serviceByExec = map[string]string{}
			}
			serviceByExec[id] = service
		}
	}
	a.use.mu.Unlock()
	if len(serviceByExec) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, time.Second) // a heartbeat waits
	defer cancel()

	for id, service := range serviceByExec {
		// The engine forgets an exec together with its container.
		if exec, err := a.cfg.Engine.InspectExec(ctx, id); ctx.Err() != nil || (err == nil && exec.Running) {
			continue
		}

		a.use.edit(service, func(u *serviceUse) {
			u.execs, u.busyAt = slices.DeleteFunc(u.execs, func(other string) bool { return other == id }), time.Now()
		})
		a.use.signal()
	}
}

// maySleep reports whether the task's service had the label for sleep when the task was made.
func maySleep(t *cluster.Task) bool {
	return cluster.MaySleep(&swarm.ServiceSpec{Annotations: t.Annotations})
}
