package agent

import (
	"context"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/dispatch/protocol"
)

const (
	// usageInterval is how often resource usage is sampled.
	usageInterval = 10 * time.Second
	// usageTimeout bounds sampling all tasks and sending the result.
	usageTimeout = 5 * time.Second
)

// usageMeter measures the resource usage of tasks for autoscaling. Reports are best effort: nothing waits for them,
// and lost ones are not resent.
type usageMeter struct {
	mu       sync.Mutex
	services []string // IDs of the services that the manager wants measured

	previous map[string]usageSample // by task ID; used only by the goroutine of reportUsage
}

// usageSample holds a task's cumulative counters at one time.
type usageSample struct {
	at  time.Time
	cpu uint64 // nanoseconds since the container started
	// connections counts the connections opened to the task since an arbitrary point.
	connections uint64
}

func (m *usageMeter) setServices(services []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.services = services
}

// addSample records a sample and returns the task's usage since the previous one. ok is false if there is no
// comparable previous sample.
func (m *usageMeter) addSample(
	taskID string,
	stats *container.StatsResponse,
	connections uint64,
	now time.Time,
) (u protocol.TaskUsage, ok bool) {
	prev, known := m.previous[taskID]
	sample := usageSample{at: now, cpu: stats.CPUStats.CPUUsage.TotalUsage, connections: connections}
	m.previous[taskID] = sample

	elapsed := sample.at.Sub(prev.at)
	if !known || elapsed <= 0 || sample.cpu < prev.cpu { // a lower CPU counter means a different container
		return u, false
	}

	// Like docker stats, exclude inactive page cache. The kernel can reclaim it, so it is no reason to scale up.
	memory := stats.MemoryStats.Usage
	for _, k := range []string{"total_inactive_file", "inactive_file"} {
		if v, found := stats.MemoryStats.Stats[k]; found && v <= memory {
			memory -= v
			break
		}
	}

	cpu := float64(sample.cpu-prev.cpu) / elapsed.Seconds()
	if connections >= prev.connections { // otherwise the counter was reset
		connections -= prev.connections
	}

	return protocol.TaskUsage{
		TaskID:      taskID,
		NanoCPUs:    int64(cpu),
		MemoryBytes: int64(memory),
		Connections: float64(connections) / elapsed.Seconds(),
	}, true
}

// reportUsage periodically sends the tasks' resource usage over a session until ctx is done.
func (a *Agent) reportUsage(ctx context.Context, rt http.RoundTripper) {
	m := &a.meter
	m.previous = map[string]usageSample{}

	tick := time.NewTicker(usageInterval)
	defer tick.Stop()

	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		m.mu.Lock()
		services := m.services
		m.mu.Unlock()

		if len(services) == 0 {
			clear(m.previous)
			continue
		}

		roundCtx, cancel := context.WithTimeout(ctx, usageTimeout)
		for batch := range slices.Chunk(a.collectUsage(roundCtx, services), protocol.MaxStatuses) {
			req := protocol.UsageRequest{NodeID: a.cfg.NodeID, Tasks: batch}
			if err := protocol.Post(roundCtx, rt, protocol.PathUsage, req); err != nil && ctx.Err() == nil {
				a.log.Debug("cannot send resource usage", "error", err)
			}
		}

		cancel()
	}
}

// collectUsage samples the running tasks of the given services and returns their usage since the last call.
func (a *Agent) collectUsage(ctx context.Context, services []string) []protocol.TaskUsage {
	a.mu.Lock()
	var runners []*runner
	for _, r := range a.runners {
		runners = append(runners, r)
	}
	a.mu.Unlock()

	counters, err := a.cfg.Host.Connections()
	if err != nil {
		a.log.Debug("cannot count connections", "error", err)
	}

	var out []protocol.TaskUsage
	seen := map[string]bool{}
	for _, r := range runners {
		t := r.currentTask()
		id := r.runningContainerID()
		if id == "" || !slices.Contains(services, t.ServiceID) {
			continue
		}

		stats, err := a.cfg.Engine.Stats(ctx, id)
		if err != nil || stats.Read.IsZero() {
			continue // the container has probably exited
		}

		seen[t.ID] = true
		if u, ok := a.meter.addSample(t.ID, stats, connectionCount(t, counters), time.Now()); ok {
			out = append(out, u)
		}
	}

	for id := range a.meter.previous {
		if !seen[id] {
			delete(a.meter.previous, id)
		}
	}

	return out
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
