package prometheus

import (
	"context"
	"math"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/prometheus/client_golang/prometheus"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/lib/usage"
)

type metric struct {
	desc      *prometheus.Desc
	valueType prometheus.ValueType
}

func newMetric(name, help string, labels ...string) metric {
	m := metric{prometheus.NewDesc("shoal_"+name, help, labels, nil), prometheus.GaugeValue}
	if strings.HasSuffix(name, "_total") {
		m.valueType = prometheus.CounterValue
	}
	return m
}

// send sends a value, unless it was not measured.
func (m metric) send(out chan<- prometheus.Metric, value float64, labels ...string) {
	if math.IsNaN(value) {
		return
	}

	for i := range labels {
		labels[i] = strings.ToValidUTF8(labels[i], "\uFFFD")
	}
	out <- prometheus.MustNewConstMetric(m.desc, m.valueType, value, labels...)
}

func taskMetrics() map[usage.Counter]metric {
	// An update may run two tasks of one slot on a node, so the ID is needed.
	task := func(name, help string) metric {
		return newMetric("task_"+name, help, "stack", "service", "slot", "task_id")
	}

	return map[usage.Counter]metric{
		usage.CPUSeconds:        task("cpu_seconds_total", "CPU time used."),
		usage.Periods:           task("cpu_periods_total", "Scheduler periods under a CPU limit."),
		usage.ThrottledPeriods:  task("cpu_throttled_periods_total", "Periods in which the CPU limit was reached."),
		usage.MemoryBytes:       task("memory_working_set_bytes", "Memory in use, without inactive page cache."),
		usage.CacheBytes:        task("memory_cache_bytes", "Page cache."),
		usage.MemoryLimitBytes:  task("memory_limit_bytes", "Memory limit, if there is one."),
		usage.SwapBytes:         task("swap_bytes", "Swap in use."),
		usage.OOMKills:          task("oom_kills_total", "Processes of a running task killed for lack of memory."),
		usage.ProcessCount:      task("processes", "Processes and threads."),
		usage.ReceivedBytes:     task("network_receive_bytes_total", "Bytes received."),
		usage.SentBytes:         task("network_transmit_bytes_total", "Bytes sent."),
		usage.ReadBytes:         task("disk_read_bytes_total", "Bytes read from block devices."),
		usage.WrittenBytes:      task("disk_written_bytes_total", "Bytes written to block devices."),
		usage.OpenedConnections: task("connections_total", "Connections opened through the routing mesh."),
	}
}

func nodeMetrics() map[usage.Counter]metric {
	return map[usage.Counter]metric{
		usage.MemoryLimitBytes: newMetric("node_memory_size_bytes", "Memory of the machine."),
		usage.AvailableBytes:   newMetric("node_memory_available_bytes", "Memory available without swapping."),
		usage.PressureSeconds:  newMetric("node_memory_waiting_seconds_total", "Time spent waiting for memory."),
		usage.SwapBytes:        newMetric("node_swap_bytes", "Swap in use."),
		usage.DiskSizeBytes:    newMetric("node_disk_size_bytes", "Size of the data root's file system."),
		usage.DiskFreeBytes:    newMetric("node_disk_free_bytes", "Available space on the data root's file system."),
		usage.ReadBytes:        newMetric("node_disk_read_bytes_total", "Bytes read from disks."),
		usage.WrittenBytes:     newMetric("node_disk_written_bytes_total", "Bytes written to disks."),
		usage.ReceivedBytes:    newMetric("node_network_receive_bytes_total", "Bytes received by network cards."),
		usage.SentBytes:        newMetric("node_network_transmit_bytes_total", "Bytes sent by network cards."),
	}
}

var cpuModes = map[usage.Counter]string{
	usage.UserSeconds:   "user",
	usage.SystemSeconds: "system",
	usage.IdleSeconds:   "idle",
	usage.IOWaitSeconds: "iowait",
	usage.StealSeconds:  "steal",
}

// collector implements [prometheus.Collector].
type collector struct {
	source  Source
	version string

	task    map[usage.Counter]metric
	node    map[usage.Counter]metric
	build   metric
	allocs  metric
	cpu     metric
	up      metric
	desired metric
	running metric
	asleep  metric
	verdict metric
	alert   metric

	requests requestMetrics
}

func newCollector(src Source, version string) *collector {
	return &collector{
		source:  src,
		version: version,
		task:    taskMetrics(),
		node:    nodeMetrics(),
		build:   newMetric("build_info", "Always 1, with the daemon's version.", "version"),
		allocs:  newMetric("daemon_allocated_bytes_total", "Bytes that the daemon has allocated since its start."),
		cpu:     newMetric("node_cpu_seconds_total", "Time of all CPUs.", "mode"),
		up:      newMetric("node_up", "Whether the leader considers the node ready.", "node", "node_id"),
		desired: newMetric("service_tasks_desired", "Tasks that should run.", "stack", "service"),
		running: newMetric("service_tasks_running", "Tasks that run.", "stack", "service"),
		asleep:  newMetric("service_asleep", "Whether a service that may sleep does so.", "stack", "service"),
		verdict: newMetric("service_verdict", "Always 1, with whether the service is as it should be.",
			"stack", "service", "health", "state"),
		alert: newMetric("alert_active", "1 for each alert that fires.", "rule", "level", "subject", "subject_id"),

		requests: newRequestMetrics(),
	}
}

// Describe sends nothing: the registry has no other collector to check for conflicts.
func (*collector) Describe(chan<- *prometheus.Desc) {}

func (c *collector) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), collectTimeout)
	defer cancel()

	c.build.send(out, 1, c.version)
	c.allocs.send(out, c.source.Allocated())
	node := c.source.Node()
	for counter, m := range c.node {
		m.send(out, node[counter])
	}
	for counter, mode := range cpuModes {
		c.cpu.send(out, node[counter], mode)
	}

	for _, t := range c.source.Tasks(ctx) {
		for counter, m := range c.task {
			m.send(out, t.Counters[counter], t.Stack, t.Service, strconv.Itoa(t.Slot), t.ID)
		}
	}

	c.collectRequests(ctx, out)
	c.collectSwarm(ctx, out)
}

func (c *collector) collectSwarm(ctx context.Context, out chan<- prometheus.Metric) {
	for _, a := range c.source.Alerts(ctx) {
		if a.Firing() {
			c.alert.send(out, 1, a.Rule, string(a.Level), a.Subject.Name, a.Subject.ID)
		}
	}

	services, nodes := c.source.Swarm(ctx)
	maySleep := map[string]bool{} // by ID
	for _, s := range services {
		maySleep[s.ID] = cluster.MaySleep(&s.Spec)
		stack := s.Spec.Labels[cluster.LabelStack]
		c.desired.send(out, float64(s.ServiceStatus.DesiredTasks), stack, s.Spec.Name)
		c.running.send(out, float64(s.ServiceStatus.RunningTasks), stack, s.Spec.Name)
	}

	for _, v := range c.source.Verdicts(ctx) {
		c.verdict.send(out, 1, v.Stack, v.Name, string(v.Health), v.State)
		if !maySleep[v.ID] {
			continue
		}

		asleep := 0.0
		if v.State == intent.Asleep.Effects().Word {
			asleep = 1
		}
		c.asleep.send(out, asleep, v.Stack, v.Name)
	}

	for _, n := range nodes {
		up := 0.0
		if n.Status.State == swarm.NodeStateReady {
			up = 1
		}
		c.up.send(out, up, n.Description.Hostname, n.ID)
	}
}
