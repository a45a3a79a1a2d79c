package agent

import (
	"context"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
)

// usageTimeout bounds sampling all tasks, and sending the result.
const usageTimeout = 5 * time.Second

// usageMeter holds the state of measuring tasks. Reports are best effort: nothing waits for them, and lost ones are
// not resent.
type usageMeter struct {
	mu         sync.Mutex
	autoscaled []string     // IDs of the services of whose tasks the manager wants single values
	kills      []usage.Kill // oldest first

	previous     map[string]usage.Sample   // by task ID; used only by the goroutine of measureTasks
	forAutoscale chan []protocol.TaskUsage // unbuffered, so that no session sends stale values
}

func (m *usageMeter) setServices(services []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.autoscaled = services
}

func (m *usageMeter) addKill(k usage.Kill) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.kills = append(m.kills[max(0, len(m.kills)+1-usage.MaxKills):], k)
}

// finishRound turns the samples taken at end into the values since the previous round.
func (m *usageMeter) finishRound(end time.Time, samples []usage.TaskSample) usage.Round {
	round := usage.Round{Start: end.Add(-usage.Interval)}
	next := make(map[string]usage.Sample, len(samples))
	for _, s := range samples {
		prev := m.previous[s.ID]
		next[s.ID] = s.Sample
		round.Tasks = append(round.Tasks, usage.Measurement{Subject: s.Subject, Row: s.RowSince(&prev)})
		if s.Growth(&prev, usage.OOMKills) > 0 {
			m.addKill(usage.Kill{Subject: s.Subject, At: end, Survived: true})
		}
	}
	m.previous = next

	m.mu.Lock()
	defer m.mu.Unlock()

	m.kills = slices.DeleteFunc(m.kills, func(k usage.Kill) bool { return end.Sub(k.At) > usage.KillRepeat })
	round.Kills = slices.Clone(m.kills)
	return round
}

// selectAutoscaled returns the usage of the tasks that the manager asks for.
func (m *usageMeter) selectAutoscaled(tasks []usage.Measurement) (out []protocol.TaskUsage) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, t := range tasks {
		if !t.Row[usage.CPU].Known() || !slices.Contains(m.autoscaled, t.ServiceID) {
			continue
		}

		u := protocol.TaskUsage{TaskID: t.ID, NanoCPUs: int64(t.Row[usage.CPU] * 1e9)}
		if v := t.Row[usage.Memory]; v.Known() {
			u.MemoryBytes = int64(v)
		}
		if v := t.Row[usage.Connections]; v.Known() {
			u.Connections = float64(v)
		}

		out = append(out, u)
	}

	return out
}

// measureTasks measures the running tasks in every interval until ctx is done, with or without a session.
func (a *Agent) measureTasks(ctx context.Context) error {
	for {
		now := a.clock.now()
		end := usage.NextRound(now)
		if wait.Sleep(ctx, end.Sub(now)) != nil {
			return nil
		}

		roundCtx, cancel := context.WithTimeout(ctx, usageTimeout)
		samples := a.SampleTasks(roundCtx)
		round := a.meter.finishRound(end, samples)
		a.use.noteRound(round.Tasks, samples)
		a.watchWorkers(roundCtx, round.Tasks)
		select {
		case a.meter.forAutoscale <- a.meter.selectAutoscaled(round.Tasks):
		default:
		}

		if a.cfg.OnUsage != nil {
			a.cfg.OnUsage(roundCtx, round)
		}
		cancel()
	}
}

// reportUsage sends the usage of autoscaled tasks over a session until ctx is done.
func (a *Agent) reportUsage(ctx context.Context, rt http.RoundTripper) {
	for {
		var tasks []protocol.TaskUsage
		select {
		case tasks = <-a.meter.forAutoscale:
		case <-ctx.Done():
			return
		}

		for batch := range slices.Chunk(tasks, protocol.MaxStatuses) {
			req := protocol.UsageRequest{NodeID: a.cfg.NodeID, Tasks: batch}
			if err := postWithTimeout(ctx, rt, usageTimeout, protocol.PathUsage, req); err != nil && ctx.Err() == nil {
				a.log.Debug("cannot send resource usage", "error", err)
			}
		}
	}
}

// SampleTasks reads the counters of all running tasks.
func (a *Agent) SampleTasks(ctx context.Context) []usage.TaskSample {
	readConnections := sync.OnceValues(a.cfg.Host.Connections)
	var out []usage.TaskSample
	for _, r := range a.listRunners() {
		id := r.runningContainerID()
		if id == "" {
			continue
		}

		counters, err := a.cfg.Engine.Measure(ctx, id)
		if err != nil {
			continue // the container has probably exited
		}

		t := r.currentTask()
		if connections, err := readConnections(); err == nil {
			counters.Add(usage.OpenedConnections, connectionCount(t, connections))
		}

		sample := usage.Sample{At: time.Now(), Counters: counters}
		out = append(out, usage.TaskSample{Subject: taskSubject(t), Sample: sample})
	}

	return out
}

func taskSubject(t *cluster.Task) usage.Subject {
	s := usage.Subject{
		ID:        t.ID,
		Name:      t.Name(),
		Service:   t.ServiceName,
		ServiceID: t.ServiceID,
		Slot:      t.Slot,
	}
	if c := t.Spec.ContainerSpec; c != nil {
		s.Stack = c.Labels[cluster.LabelStack]
	}
	return s
}

// connectionCount sums the connection counters of the task's addresses.
func connectionCount(t *cluster.Task, counters map[netip.Addr]uint64) (n uint64) {
	for _, attachment := range t.NetworksAttachments {
		for _, p := range attachment.Addresses {
			n += counters[p.Addr()]
		}
	}
	return n
}

// runningContainerID returns the ID of the task's container, or "" if the task is not running.
func (r *runner) runningContainerID() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.status.State != swarm.TaskStateRunning || r.status.ContainerStatus == nil {
		return ""
	}
	return r.status.ContainerStatus.ContainerID
}
