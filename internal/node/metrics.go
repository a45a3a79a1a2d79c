package node

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/lib/heap"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/monitor/doctor"
	"shoal.dev/shoal/internal/monitor/prometheus"
	"shoal.dev/shoal/internal/node/rpc"
)

func (n *localNode) historyDir() string { return filepath.Join(n.cfg.DataRoot, "history") }

// usageRecorder keeps the agent's measurements and reports their sums to the node's manager.
type usageRecorder struct {
	node     *localNode
	member   *member
	previous usage.Sample // of the machine
}

func (u *usageRecorder) record(ctx context.Context, round usage.Round) {
	sums := usage.Sums{}
	for _, t := range round.Tasks {
		sums.AddTask(t)
	}

	sample := usage.Sample{At: time.Now(), Counters: u.node.machine.measure()}
	report := usage.Report{
		Node:        sample.RowSince(&u.previous),
		Services:    sums.Rows(),
		Maintenance: u.node.machine.checkMaintenance(),
		Kills:       round.Kills,
		HistoryFull: u.member.history.Full(),
		Limits:      newLimits(&sample.Counters, u.node.inspectDisk(), u.member.identity.Get()),
		Edge:        u.node.edgeCounts(ctx),
	}
	report.Node[usage.TaskCount] = usage.Value(len(round.Tasks))
	u.previous = sample

	if err := u.member.callOwnManager(ctx, rpc.PathUsage, report, nil); err != nil {
		u.node.log.Debug("cannot report the node's resource usage", "error", err)
	}

	u.member.history.Add(usage.Tasks, round.Start, round.Tasks)
}

// edgeCounts returns what the node's edge has counted, or nil.
func (n *localNode) edgeCounts(ctx context.Context) *usage.EdgeCounts {
	if n.machine.Edge == nil {
		return nil
	}
	return n.machine.Edge.Counts(ctx)
}

// newLimits counts the disk as df does, without the space reserved for root.
func newLimits(c *usage.Counters, disk doctor.Disk, id *pki.Identity) *usage.Limits {
	return &usage.Limits{
		Disk:      usage.Value(c[usage.DiskUsedBytes] / (c[usage.DiskUsedBytes] + c[usage.DiskFreeBytes])),
		Memory:    usage.Value(c[usage.MemoryBytes] / c[usage.MemoryLimitBytes]),
		Inodes:    usage.Value(disk.UsedInodes) / 100,
		DiskFault: disk.Fault,
		NotBefore: id.NotBefore(),
		NotAfter:  id.NotAfter(),
	}
}

// Metrics implements [httpapi.Metrics].
func (n *localNode) Metrics(ctx context.Context, q usage.Query) (*usage.Result, error) {
	m, err := n.requireManager()
	if err != nil {
		return nil, err
	}
	return m.Metrics(ctx, q)
}

// Requests implements [httpapi.Metrics].
func (n *localNode) Requests(ctx context.Context, service string) (*shoalapi.Requests, error) {
	m, err := n.requireManager()
	if err != nil {
		return nil, err
	}
	if service == "" {
		return m.Requests(ctx, "")
	}

	s, err := n.control.Service(ctx, service, false)
	if err != nil {
		return nil, err
	}
	return m.Requests(ctx, s.ID)
}

// queryTaskHistory serves [rpc.PathTaskHistory].
func (n *localNode) queryTaskHistory(ctx context.Context, q usage.Query) ([]usage.Series, error) {
	m := n.member.Load()
	if m == nil {
		return nil, errdefs.ErrUnavailable.WithMessage(control.NotInSwarm)
	}
	return m.history.Query(ctx, q)
}

// listenMetrics opens the port for Prometheus, if one is configured, and returns the function that serves it.
func (n *localNode) listenMetrics() (serve func(context.Context) error, err error) {
	if n.cfg.MetricsAddr == "" {
		return func(context.Context) error { return nil }, nil
	}

	token, tlsConfig, err := n.cfg.MetricsAccess()
	if err != nil {
		return nil, err
	}

	l, err := net.Listen("tcp", n.cfg.MetricsAddr)
	if err != nil {
		return nil, fmt.Errorf("opening metrics-addr: %w", err)
	}

	h := prometheus.Handler(metricsSource{n}, n.version, token)
	return func(ctx context.Context) error { return prometheus.Serve(ctx, l, tlsConfig, h, n.log) }, nil
}

// metricsSource implements [prometheus.Source].
type metricsSource struct{ node *localNode }

func (s metricsSource) Node() usage.Counters { return s.node.machine.measure() }

func (metricsSource) Allocated() float64 { return float64(heap.Allocated()) }

func (s metricsSource) Tasks(ctx context.Context) []usage.TaskSample {
	m := s.node.member.Load()
	if m == nil || m.agent.Load() == nil {
		return nil
	}
	return m.agent.Load().SampleTasks(ctx)
}

func (s metricsSource) Requests(ctx context.Context) *usage.EdgeCounts { return s.node.edgeCounts(ctx) }

func (s metricsSource) Swarm(ctx context.Context) ([]swarm.Service, []swarm.Node) {
	if !s.isLeader() {
		return nil, nil
	}

	// These fail if the manager has just lost the lead. Its successor reports then.
	services, _ := s.node.control.Services(ctx, nil, true)
	nodes, _ := s.node.control.Nodes(ctx, nil)
	return services, nodes
}

func (s metricsSource) Verdicts(ctx context.Context) []shoalapi.Verdict {
	if !s.isLeader() {
		return nil
	}

	verdicts, _ := stack.New(s.node.control).Verdicts(ctx, "") // it fails as those of Swarm do
	return verdicts
}

func (s metricsSource) Alerts(ctx context.Context) []cluster.AlertStatus {
	if !s.isLeader() {
		return nil
	}

	list, err := s.node.control.Alerts(ctx, false)
	if err != nil {
		return nil
	}
	return list.Alerts
}

func (s metricsSource) isLeader() bool {
	m := s.node.manager()
	return m != nil && m.Backend().Leader() == m.NodeID()
}
