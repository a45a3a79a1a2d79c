package manager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/exposure"
	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	// portReportTimeout bounds the wait for all nodes, of which maxPortReports are asked at once.
	portReportTimeout = 10 * time.Second
	maxPortReports    = 256
	// maxPortReportSize is enough for a counter on each port, in bytes.
	maxPortReportSize = 32 << 20
)

// Ports lists the ports that Shoal opens: from the records, and from what each node reports.
func (m *Manager) Ports(ctx context.Context) *shoalapi.Ports {
	snap := m.store.Snapshot()
	table := newPortTable(snap)

	ctx, cancel := context.WithTimeout(ctx, portReportTimeout)
	defer cancel()

	var (
		group errgroup.Group
		mu    sync.Mutex
	)
	group.SetLimit(maxPortReports)
	for n := range store.List[*cluster.Node](snap) {
		group.Go(func() error {
			report, err := m.fetchPortReport(ctx, n)

			mu.Lock()
			defer mu.Unlock()
			table.addReport(n, report, err)
			return nil
		})
	}

	_ = group.Wait() // the table has the errors
	out := table.list()
	out.Endpoints, out.Locks = exposure.ListEndpoints(snap), exposure.ListLocks(snap)
	return out
}

func (m *Manager) fetchPortReport(ctx context.Context, n *cluster.Node) (report rpc.PortReport, err error) {
	if n.Status.State == swarm.NodeStateDown {
		return report, errors.New("it is down")
	}

	err = m.callNode(ctx, n.ID, rpc.PathPortReport, struct{}{}, &report, maxPortReportSize)
	return report, err
}

// portUse is one use of a port, on any number of nodes.
type portUse struct {
	port      cluster.HostPort
	owner, at string
	from      reach.Sources
}

// portTable collects the uses of ports.
type portTable struct {
	names   map[string]string                      // host names by node ID
	nodes   map[portUse][]string                   // IDs; nil for all nodes
	dropped map[cluster.HostPort]map[string]uint64 // by node ID
	silent  []shoalapi.UncheckedNode
}

// newPortTable returns a table with the ports that the records open.
func newPortTable(snap *store.Snapshot) *portTable {
	t := &portTable{
		names:   map[string]string{},
		nodes:   map[portUse][]string{},
		dropped: map[cluster.HostPort]map[string]uint64{},
	}
	for s := range store.List[*cluster.Service](snap) {
		t.addService(snap, s)
	}

	edge, console := snap.Edge(), snap.Console()
	for n := range store.List[*cluster.Node](snap) {
		t.names[n.ID] = n.Description.Hostname
		if edge != nil && edge.Spec.Selects(n) {
			for _, port := range cluster.EdgePorts() {
				t.add(portUse{port: port, owner: "(edge)", from: edge.Spec.From}, n.ID)
			}
		}

		if console != nil && n.ManagerStatus != nil {
			port := cluster.HostPort{Protocol: "tcp", Port: uint32(console.Spec.Port)}
			t.add(portUse{port: port, owner: "(console)", from: console.Spec.From}, n.ID)
		}
	}

	return t
}

func (t *portTable) add(use portUse, nodeID string) { t.nodes[use] = append(t.nodes[use], nodeID) }

func (t *portTable) addService(snap *store.Snapshot, s *cluster.Service) {
	useOf := func(port cluster.HostPort, options *cluster.Publishing) portUse {
		use := portUse{port: port, owner: s.Spec.Name, from: options.Sources()}
		if options.IsRestricted() {
			use.at = strings.Trim(fmt.Sprint(options.At), "[]")
		}
		return use
	}

	for p, options := range s.OpenPorts() {
		if p.PublishMode != swarm.PortConfigPublishModeHost {
			port := cluster.HostPort{Protocol: cmp.Or(strings.ToLower(string(p.Protocol)), "tcp"), Port: p.PublishedPort}
			t.nodes[useOf(port, options)] = nil
		}
	}

	publishing, _ := cluster.PortPublishingOf(s.Spec.Labels) // validated with the spec
	for task := range snap.TasksByService(s.ID) {
		if task.NodeID == "" || task.Ended() {
			continue
		}

		for _, port := range task.NodePorts() {
			options, _ := publishing.For(port.Config())
			t.add(useOf(port, options), task.NodeID)
		}
	}
}

func (t *portTable) addReport(n *cluster.Node, report rpc.PortReport, err error) {
	if err != nil {
		t.silent = append(t.silent, shoalapi.UncheckedNode{NodeID: n.ID, Hostname: t.names[n.ID], Why: err.Error()})
		return
	}

	for _, p := range report.Own {
		t.add(portUse{port: p.Port, owner: "(" + p.Owner + ")", at: p.At}, n.ID)
	}

	for _, d := range report.Dropped {
		if t.dropped[d.Port] == nil {
			t.dropped[d.Port] = map[string]uint64{}
		}
		t.dropped[d.Port][n.ID] += d.Packets
	}
}

// list returns the table in the order of the ports, with neighbors of equal settings as one range.
func (t *portTable) list() *shoalapi.Ports {
	uses := slices.SortedFunc(maps.Keys(t.nodes), func(a, b portUse) int {
		return cmp.Or(a.port.Compare(b.port), cmp.Compare(a.owner, b.owner), cmp.Compare(a.at, b.at))
	})
	for use, nodes := range t.nodes {
		slices.Sort(nodes)
		t.nodes[use] = slices.Compact(nodes)
	}

	slices.SortFunc(t.silent, func(a, b shoalapi.UncheckedNode) int { return cmp.Compare(a.Hostname, b.Hostname) })
	out := &shoalapi.Ports{Ports: []shoalapi.OpenPort{}, Silent: t.silent}
	for _, use := range uses {
		if _, isLeft := t.nodes[use]; isLeft {
			out.Ports = append(out.Ports, t.takeRange(use))
		}
	}
	return out
}

// takeRange removes a use and the equal ones of the following ports from the table, and returns them as one row.
func (t *portTable) takeRange(use portUse) shoalapi.OpenPort {
	nodes := t.nodes[use]
	ports := reach.PortRange{First: use.port.Port, Protocol: use.port.Protocol}

	var dropped uint64
	for ; ; use.port.Port++ {
		if its, exists := t.nodes[use]; !exists || !slices.Equal(its, nodes) {
			break
		}

		delete(t.nodes, use)
		ports.Last = use.port.Port
		for id, packets := range t.dropped[use.port] {
			if _, isOn := slices.BinarySearch(nodes, id); isOn || nodes == nil {
				dropped += packets
			}
		}
	}

	row := shoalapi.OpenPort{
		Port:    ports.String(),
		Service: use.owner,
		Nodes:   t.describeNodes(nodes),
		At:      strings.Fields(use.at),
		From:    use.from.Entries(),
	}
	if use.from != reach.Anyone {
		row.Dropped = &dropped
	}
	return row
}

func (t *portTable) describeNodes(ids []string) string {
	switch len(ids) {
	case 0, len(t.names):
		return "all"
	case 1:
		return t.names[ids[0]]
	}
	return text.Count(len(ids), "node")
}
