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
	// usageInterval is the time between two measurements of a task.
	usageInterval = 10 * time.Second
	// usageTimeout bounds one measurement of all tasks, and the request with it.
	usageTimeout = 5 * time.Second
)

// usageMeter measures the tasks of the services that a manager names, for a manager that scales by it. Nothing waits for a
// measurement, and one that is lost is not sent again.
type usageMeter struct {
	mu       sync.Mutex
	services []string // whose tasks are measured

	previous map[string]usageSample // by task, of the measurement before
}

type usageSample struct {
	at  time.Time
	cpu uint64 // nanoseconds since the container started
	// connections were begun to the task since somebody began to count.
	connections uint64
}

func (m *usageMeter) setServices(services []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.services = services
}

// addSample is what a container used since the measurement before; ok is false for the first.
func (m *usageMeter) addSample(taskID string, stats *container.StatsResponse, connections uint64, now time.Time) (u protocol.TaskUsage, ok bool) {
	prev, known := m.previous[taskID]
	sample := usageSample{now, stats.CPUStats.CPUUsage.TotalUsage, connections}
	m.previous[taskID] = sample
	elapsed := sample.at.Sub(prev.at)
	if !known || elapsed <= 0 || sample.cpu < prev.cpu { // another container
		return u, false
	}

	// What the kernel takes back at once is no reason for more tasks: as docker stats shows it.
	memory := stats.MemoryStats.Usage
	for _, k := range []string{"total_inactive_file", "inactive_file"} {
		if v, found := stats.MemoryStats.Stats[k]; found && v <= memory {
			memory -= v
			break
		}
	}

	cpu := float64(sample.cpu-prev.cpu) / elapsed.Seconds()
	if connections >= prev.connections { // otherwise they count from zero again
		connections -= prev.connections
	}

	return protocol.TaskUsage{
		TaskID:      taskID,
		NanoCPUs:    int64(cpu),
		MemoryBytes: int64(memory),
		Connections: float64(connections) / elapsed.Seconds(),
	}, true
}

// reportUsage measures over a session until ctx ends.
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
				a.log.Debug("what tasks use was not taken", "error", err)
			}
		}

		cancel()
	}
}

// collectUsage is what the services' tasks that run used since they were last measured.
func (a *Agent) collectUsage(ctx context.Context, services []string) []protocol.TaskUsage {
	a.mu.Lock()
	var runners []*runner
	for _, r := range a.runners {
		runners = append(runners, r)
	}
	a.mu.Unlock()

	counters, err := a.cfg.Host.Connections()
	if err != nil {
		a.log.Debug("connections were not counted", "error", err)
	}

	var out []protocol.TaskUsage
	seen := map[string]bool{}
	for _, r := range runners {
		t, _, _ := r.watchTask()
		id := r.runningContainerID()
		if id == "" || !slices.Contains(services, t.ServiceID) {
			continue
		}

		stats, err := a.cfg.Engine.Stats(ctx, id)
		if err != nil || stats.Read.IsZero() {
			continue // it ended meanwhile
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

// connectionCount is how many connections were begun to the task.
func connectionCount(t *cluster.Task, counters map[netip.Addr]uint64) (n uint64) {
	for _, attachment := range t.NetworksAttachments {
		for _, p := range attachment.Addresses {
			n += counters[p.Addr()]
		}
	}
	return n
}

// runningContainerID is the ID of the task's container while it runs.
func (r *runner) runningContainerID() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.status.State != swarm.TaskStateRunning || r.status.ContainerStatus == nil {
		return ""
	}
	return r.status.ContainerStatus.ContainerID
}
