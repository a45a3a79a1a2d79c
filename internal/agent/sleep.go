package agent

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/lib/wait"
)

// This file tells the leader whether the services that may sleep are in use on this node.
// See docs/internals/design/sleep.md.

const (
	// workingCPUShare is the part of one CPU above which a task keeps its stack awake. A health check every few seconds
	// takes less.
	workingCPUShare = 0.05
	// sessionLinger is how long a session is still reported after its end, so that no heartbeat misses a short one.
	sessionLinger = 10 * time.Second
	// startPollInterval is how often a session that waits for a sleeping task looks at it.
	startPollInterval = 20 * time.Millisecond
)

// Edge tells of the requests for services that may sleep.
type Edge interface {
	// Traffic returns their use by service ID, or nil if it is unknown. The caller must not modify it.
	Traffic() map[string]sleep.Traffic
	// TrafficNews delivers a value when the leader should get Traffic at once.
	TrafficNews() <-chan struct{}
}

// useTracker remembers when each service that may sleep was last at work on this node.
type useTracker struct {
	news chan struct{} // triggers an early heartbeat; capacity 1
	// workers is used only by the goroutine of measureTasks. Its keys are task IDs.
	workers map[string]outputCounters

	mu       sync.Mutex
	services map[string]*serviceUse // by ID
}

type serviceUse struct {
	busyAt time.Time
	memory int64 // of its largest task, or 0 if none has been measured
	output workerOutput
	execs  []string // IDs of the detached ones that may still run

	sessions, waitingSessions int
	sessionEndedAt            time.Time
}

// setServices sets the IDs of the services to watch.
func (u *useTracker) setServices(ids []string) {
	u.mu.Lock()
	defer u.mu.Unlock()

	isNew := func(id string) bool { return u.services[id] == nil }
	if len(ids) == len(u.services) && !slices.ContainsFunc(ids, isNew) { // as after nearly every heartbeat
		return
	}

	next := make(map[string]*serviceUse, len(ids))
	for _, id := range ids {
		next[id] = u.services[id]
		if next[id] == nil {
			next[id] = &serviceUse{busyAt: time.Now()}
			u.signal()
		}
	}
	u.services = next
}

func (u *useTracker) signal() { wait.Wake(u.news) }

// edit changes the use of a service, and reports whether the service is watched.
func (u *useTracker) edit(serviceID string, change func(*serviceUse)) bool {
	u.mu.Lock()
	defer u.mu.Unlock()

	use := u.services[serviceID]
	if use != nil {
		change(use)
	}
	return use != nil
}

// noteRound adds a round of measurements, and the samples from which each was made.
func (u *useTracker) noteRound(tasks []usage.Measurement, samples []usage.TaskSample) {
	largest := map[string]int64{}
	for i, t := range tasks {
		u.edit(t.ServiceID, func(use *serviceUse) {
			// A task's first round has no CPU time yet, and it may have been at work ever since its start.
			if cpu := t.Row[usage.CPU]; !cpu.Known() || cpu > workingCPUShare {
				use.busyAt = time.Now()
			}
			if memory := usage.Value(samples[i].Counters[usage.OwnMemoryBytes]); memory.Known() {
				largest[t.ServiceID] = max(largest[t.ServiceID], int64(memory))
				use.memory = largest[t.ServiceID]
			}
		})
	}
}

// describeUse returns the report for a heartbeat, or nil if the node has no part in a service that may sleep.
func (a *Agent) describeUse(ctx context.Context) *sleep.Report {
	var traffic map[string]sleep.Traffic
	if a.cfg.Edge != nil {
		traffic = a.cfg.Edge.Traffic()
	}

	a.use.mu.Lock()
	hasSleepers := len(a.use.services) > 0
	a.use.mu.Unlock()
	calls := a.applier.calls.describe()
	if !hasSleepers && len(traffic)+len(calls) == 0 {
		return nil
	}

	report := &sleep.Report{Traffic: a.selectTraffic(traffic), Work: a.describeWork(ctx), Calls: calls}
	if a.cfg.Memory != nil {
		report.FreeMemory, report.TotalMemory = a.cfg.Memory()
	}
	return report
}

// selectTraffic returns as much of the edge's report as fits into a heartbeat. Waiting requests come first, then the
// youngest naps, whose stacks may be waiting for the confirmation, and the services that have been idle for longest.
func (a *Agent) selectTraffic(all map[string]sleep.Traffic) map[string]sleep.Traffic {
	if len(all) <= sleep.MaxReported {
		return all
	}

	var awake, dormant []string
	for _, id := range slices.Sorted(maps.Keys(all)) {
		if all[id].Nap == 0 {
			awake = append(awake, id)
		} else {
			dormant = append(dormant, id)
		}
	}
	slices.SortStableFunc(awake, func(x, y string) int { return cmp.Compare(all[y].IdleFor, all[x].IdleFor) })
	slices.SortStableFunc(dormant, func(x, y string) int {
		return cmp.Or(order.TrueFirst(all[x].IsAwaited, all[y].IsAwaited), cmp.Compare(all[y].Nap, all[x].Nap))
	})

	awake = awake[:min(len(awake), sleep.MaxReported/2)]
	selected := map[string]sleep.Traffic{}
	for _, id := range append(awake, dormant[:min(len(dormant), sleep.MaxReported-len(awake))]...) {
		selected[id] = all[id]
	}
	return selected
}

// describeWork returns the use of the watched services that run here, or that a session waits for.
func (a *Agent) describeWork(ctx context.Context) map[string]sleep.Work {
	a.dropEndedExecs(ctx)

	work := map[string]sleep.Work{}
	for _, r := range a.listRunners() {
		service, container := r.currentTask().ServiceID, r.runningContainerID()

		var use serviceUse
		isWatched := a.use.edit(service, func(u *serviceUse) { use = *u })
		if _, isListed := work[service]; isListed || !isWatched || (container == "" && use.waitingSessions == 0) {
			continue
		}
		if len(work) >= sleep.MaxReported && use.waitingSessions == 0 {
			continue
		}

		// A user may put a stack to sleep before the first round of measurements.
		if use.memory == 0 && container != "" {
			use.memory = a.measureMemory(ctx, service, container)
		}

		hasJustEnded := !use.sessionEndedAt.IsZero() && time.Since(use.sessionEndedAt) < sessionLinger
		isOpen := use.sessions > 0 || len(use.execs) > 0

		// Only by an idle time of zero can the leader tell an open session from one that has just ended.
		idleFor := max(time.Since(use.busyAt), time.Nanosecond)
		if isOpen {
			idleFor = 0
		}

		work[service] = sleep.Work{
			IdleFor:    idleFor,
			HasSession: isOpen || hasJustEnded,
			IsAwaited:  use.waitingSessions > 0,
			Memory:     use.memory,
			Output:     use.output.what,
			QuietFor:   use.output.quietFor(),
		}
	}
	return work
}

// measureMemory notes and returns what a container of the service uses, or 0 if that is unknown.
func (a *Agent) measureMemory(ctx context.Context, serviceID, containerID string) (bytes int64) {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // a heartbeat waits
	defer cancel()

	if counters, err := a.cfg.Engine.Measure(ctx, containerID); err == nil && counters[usage.OwnMemoryBytes] > 0 {
		bytes = int64(counters[usage.OwnMemoryBytes])
	}
	a.use.edit(serviceID, func(u *serviceUse) { u.memory = bytes })
	return bytes
}

// OpenSession keeps the stack of a container awake until end is called. If the container is that of a sleeping task, it
// first asks for the stack to wake, and waits until the task runs. Any other container is left alone.
func (a *Agent) OpenSession(ctx context.Context, labels map[string]string) (end func(), err error) {
	r := a.findRunner(labels[labelTaskID])
	if r == nil || !a.use.edit(r.currentTask().ServiceID, func(u *serviceUse) { u.sessions++ }) {
		return func() {}, nil
	}

	end = func() {
		a.use.edit(r.currentTask().ServiceID, func(u *serviceUse) {
			u.sessions, u.sessionEndedAt, u.busyAt = max(u.sessions-1, 0), time.Now(), time.Now()
		})
		a.use.signal() // "stack sleep" may be waiting for this
	}
	a.use.signal()

	if err := r.waitUntilAwake(ctx); err != nil {
		end()
		return nil, err
	}
	return end, nil
}

// waitUntilAwake asks for a prepared task to start, and waits until it is ready or has ended.
func (r *runner) waitUntilAwake(ctx context.Context) error {
	t, use := r.currentTask(), &r.agent.use
	if t.DesiredState != swarm.TaskStateReady || t.IsSide() {
		return nil
	}

	use.edit(t.ServiceID, func(u *serviceUse) { u.waitingSessions++ })
	defer use.edit(t.ServiceID, func(u *serviceUse) { u.waitingSessions = max(u.waitingSessions-1, 0) })
	use.signal()

	ctx, cancel := context.WithTimeout(ctx, sleep.MaxWakeTime)
	defer cancel()

	for cluster.StateBefore(r.state(), swarm.TaskStateRunning) {
		if wait.Sleep(ctx, startPollInterval) != nil {
			stack := t.Labels[cluster.LabelStack]
			return errdefs.ErrUnavailable.WithMessage("stack " + stack + " has not woken: see 'shoal status " + stack + "'")
		}
	}
	return nil
}
