package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/status"
)

// census holds the rows of all services and nodes, by ID. It takes a pass over all tasks, which all readers share.
type census struct {
	services map[string]serviceSummary
	nodes    map[string]*wire.NodeRow
	usage    map[string]usage.Row

	volumeProblems, drainProblems []cluster.AlertInfo
	// concerns holds, by a service's name, the IDs of the records whose problems are its own too.
	concerns map[string][]string
}

type serviceSummary struct {
	wire.ServiceRow
	verdict shoalapi.Verdict
	since   time.Time // when the verdict's problem began, if that is known
}

func (s *Swarm) counted() *census {
	s.countOnce.Do(func() {
		s.census = census{
			services: map[string]serviceSummary{},
			nodes:    map[string]*wire.NodeRow{},
			usage:    s.sumUsage(),
			concerns: map[string][]string{},
		}
		s.findConcerns()

		for n := range store.List[*cluster.Node](s.Records) {
			s.census.nodes[n.ID] = s.newNodeRow(n)
		}

		signals := stack.GatherSignals(s.Records, s.Requests, s.Now)
		for svc := range store.List[*cluster.Service](s.Records) {
			s.census.services[svc.ID] = s.summarize(svc, signals)
		}
	})
	return &s.census
}

func (s *Swarm) newNodeRow(n *cluster.Node) *wire.NodeRow {
	row := &wire.NodeRow{
		ID:           n.ID,
		Name:         cmp.Or(n.Description.Hostname, n.ID),
		Role:         string(n.Spec.Role),
		Leader:       n.ID == s.Leader,
		State:        string(n.Status.State),
		Availability: string(n.Spec.Availability),
		Address:      n.Status.Addr,
		Version:      n.Description.Engine.EngineVersion,
		Cores:        float64(n.Description.Resources.NanoCPUs) / 1e9,
		MemorySize:   n.Description.Resources.MemoryBytes,
		DiskFull:     n.DiskFull > 0,
		Load:         s.census.loadOf(n.ID),
	}
	if share := s.nodeLimits(n.ID).Disk; share > 0 && row.Disk != nil {
		row.DiskSize = int64(*row.Disk / share)
	}

	s.addDrainState(n, row)
	return row
}

// isDown reports whether a node is down or, if n is nil, removed.
func isDown(n *wire.NodeRow) bool { return n == nil || n.State == string(swarm.NodeStateDown) }

// summarize returns a service's row, and adds its tasks to the rows of their nodes.
func (s *Swarm) summarize(svc *cluster.Service, signals status.Signals) serviceSummary {
	counts := status.CountTasks(s.Records, svc)
	inForce, _ := svc.InForce()
	sum := serviceSummary{ServiceRow: wire.ServiceRow{
		ID:      svc.ID,
		Name:    svc.Spec.Name,
		Stack:   stackOf(svc),
		Mode:    control.ModeName(svc.Spec.Mode),
		Running: int(counts.RunningTasks),
		Desired: int(counts.DesiredTasks),
		Image:   imageOf(&inForce.Spec.TaskTemplate),
		Ports:   publishedPorts(svc),
		URLs:    siteURLs(svc),
		Load:    s.census.loadOf(svc.ID),

		IsStopped: cluster.IsStopped(&svc.Spec),
	}}

	assessed := status.Assess(s.Records, svc, s.Now, signals, status.ForPeople)
	sum.verdict, sum.since, sum.State = assessed.Verdict, assessed.Since, assessed.Verdict.State
	if assessed.Verdict.Health == shoalapi.HealthDown { // Docker's count is 0 for a service that cannot wake
		sum.Desired = max(sum.Desired, assessed.Wanted)
	}

	for _, slot := range assessed.Slots {
		if intent.OfSleep(svc) != intent.Asleep {
			s.countOnNode(slot)
		}
	}
	if f := assessed.Restarts; f.Count > 0 {
		sum.Restarts = &wire.Restarts{
			Count:   f.Count,
			AtLeast: f.AtLeast,
			Error:   status.DescribeTask(s.Records, f.Last),
			At:      f.Last.EndedAt,
		}
	}

	// The service itself is as it should be, but its page lists a problem, such as a failed backup.
	isUp := sum.State == intent.Serving.Effects().Word
	if isUp && (len(s.census.concerns[sum.Name]) > 0 || assessed.HasIdlePort) {
		sum.State, sum.verdict.State = "warning", "warning"
	}
	return sum
}

func imageOf(spec *swarm.TaskSpec) string {
	if spec.ContainerSpec == nil {
		return ""
	}
	return withoutDigest(spec.ContainerSpec.Image)
}

func publishedPorts(svc *cluster.Service) (ports []string) {
	for _, p := range svc.Endpoint.Ports {
		if p.PublishedPort != 0 {
			ports = append(ports, formatPort(p))
		}
	}
	return ports
}

func formatPort(p swarm.PortConfig) string {
	return fmt.Sprintf("%d:%d/%s", p.PublishedPort, p.TargetPort, cmp.Or(p.Protocol, "tcp"))
}

func siteURLs(svc *cluster.Service) (urls []string) {
	if !labels.WantEdge(svc.Spec.Labels) {
		return nil
	}

	schemes := map[string]string{} // by host
	for _, router := range labels.ParseRules(svc.Spec.Labels).Routers {
		for _, host := range router.Hosts {
			schemes[host] = cmp.Or(schemes[host], "http")
			if router.HTTPS {
				schemes[host] = "https"
			}
		}
	}

	for host, scheme := range schemes {
		if !strings.Contains(host, "*") {
			urls = append(urls, scheme+"://"+host)
		}
	}
	slices.Sort(urls)
	return urls
}

func isCurrent(t *cluster.Task) bool { return t.WantsToRun() && !t.Ended() }
func isRunning(t *cluster.Task) bool { return t != nil && t.Status.State == swarm.TaskStateRunning }

func (s *Swarm) countOnNode(slot status.Slot) {
	t := cmp.Or(slot.FindRunning(s.Records), slot.FindCause())
	if t.Ended() && !status.HasFailed(t) {
		t = slot[0]
	}

	switch node := s.census.nodes[t.NodeID]; {
	case isDown(node):
	case status.HasFailed(t):
		node.Failed++
	case !isCurrent(t):
	case isRunning(t):
		node.Running++
	default:
		node.Starting++
	}
}
