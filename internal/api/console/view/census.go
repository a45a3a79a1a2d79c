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
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// startTime is how long a task may take to start before that counts as a problem. It leaves time to pull an image.
	startTime = 2 * time.Minute
	// minRestarts is how many recent failures of one slot make a service "restarting".
	minRestarts = 2
)

// census holds the rows of all services and nodes, by ID. It takes a pass over all tasks, which all readers share.
type census struct {
	services map[string]serviceSummary
	nodes    map[string]*wire.NodeRow
	usage    map[string]usage.Row

	volumeProblems []cluster.AlertInfo
	// concerns holds, by a service's name, the IDs of the records whose problems are its own too.
	concerns map[string][]string
}

type serviceSummary struct {
	wire.ServiceRow
	trouble trouble
}

// trouble explains why a service lacks a task. It is zero while tasks are merely starting.
type trouble struct {
	why   string
	since time.Time
}

// slot holds a slot's tasks, and the two that determine its state. Either may be nil.
type slot struct {
	tasks   []*cluster.Task
	current *cluster.Task
	ended   *cluster.Task // the latest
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
		for svc := range store.List[*cluster.Service](s.Records) {
			s.census.services[svc.ID] = s.summarize(svc)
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
	return row
}

// isDown reports whether a node is down or, if n is nil, removed.
func isDown(n *wire.NodeRow) bool { return n == nil || n.State == string(swarm.NodeStateDown) }

// summarize returns a service's row, and adds its tasks to the rows of their nodes.
func (s *Swarm) summarize(svc *cluster.Service) serviceSummary {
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
	}}

	completed, slots := 0, s.slotsOf(svc)
	for _, sl := range slots {
		s.census.countOnNode(sl)
		if sl.tasks[0].IsCanary() { // it is no replica, so the service cannot lack it
			continue
		}

		if sl.current == nil && sl.ended != nil && sl.ended.Status.State == swarm.TaskStateComplete {
			completed++
		} else if sum.trouble.why == "" {
			sum.trouble = s.troubleOf(sl)
		}
	}
	sum.Restarts = s.findRestarts(slots)

	if unmet := svc.UnmetDependencies(); len(unmet) > 0 && s.Now.Sub(svc.UpdatedAt) > startTime {
		sum.trouble = trouble{"it waits for service " + unmet[0].Service, svc.UpdatedAt}
	}

	if svc.JobStatus != nil {
		sum.State = s.jobState(svc, &sum)
	} else {
		sum.State = serviceState(svc, &sum, completed)
	}
	if sum.State == "ok" && len(s.census.concerns[sum.Name]) > 0 {
		sum.State = "warning"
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
			ports = append(ports, fmt.Sprintf("%d:%d/%s", p.PublishedPort, p.TargetPort, cmp.Or(p.Protocol, "tcp")))
		}
	}
	return ports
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

// slotsOf returns the slots of a service or of a job's current run.
func (s *Swarm) slotsOf(svc *cluster.Service) (slots []*slot) {
	byClaim := map[string]*slot{}
	for t := range s.Records.TasksByService(svc.ID) {
		ofOtherRun := svc.JobStatus != nil && t.JobIteration != nil && *t.JobIteration != svc.JobStatus.JobIteration
		if ofOtherRun || t.DesiredState == swarm.TaskStateRemove {
			continue
		}

		claim := t.SlotClaim()
		if byClaim[claim] == nil {
			byClaim[claim] = &slot{}
			slots = append(slots, byClaim[claim])
		}

		sl := byClaim[claim]
		sl.tasks = append(sl.tasks, t)
		switch {
		case isCurrent(t) && (sl.current == nil || isRunning(t)):
			sl.current = t
		case t.Ended() && (sl.ended == nil || t.CreatedAt.After(sl.ended.CreatedAt)):
			sl.ended = t
		}
	}

	return slots
}

func isCurrent(t *cluster.Task) bool { return t.WantsToRun() && !t.Ended() }
func isRunning(t *cluster.Task) bool { return t != nil && t.Status.State == swarm.TaskStateRunning }

func hasFailed(t *cluster.Task) bool {
	return t != nil && status.HasFailed(t)
}

func (c *census) countOnNode(sl *slot) {
	t := sl.current
	if !isRunning(t) && hasFailed(sl.ended) {
		t = sl.ended
	}
	if t == nil {
		return
	}

	switch node := c.nodes[t.NodeID]; {
	case isDown(node):
	case isRunning(t):
		node.Running++
	case hasFailed(t):
		node.Failed++
	default:
		node.Starting++
	}
}

func (s *Swarm) troubleOf(sl *slot) trouble {
	switch t := sl.current; {
	case t != nil && t.NodeID != "" && isDown(s.census.nodes[t.NodeID]):
		return trouble{why: "node " + control.NodeDisplayName(s.Records, t.NodeID) + " is down"}
	case isRunning(t):
	case t != nil && t.Status.Err != "":
		return trouble{t.Status.Err, t.CreatedAt}
	case hasFailed(sl.ended), sl.ended != nil && (t == nil || t.Attempt > 0):
		return trouble{s.describeEnd(sl.ended), sl.ended.EndedAt}
	case t != nil && s.Now.Sub(t.CreatedAt) > startTime:
		return trouble{fmt.Sprintf("%s is still %s", s.taskName(t), t.Status.State), t.CreatedAt}
	}
	return trouble{}
}

// findRestarts describes the slot that has failed most often of late, or returns nil if none keeps failing.
func (s *Swarm) findRestarts(slots []*slot) *wire.Restarts {
	var worst status.Failures
	for _, sl := range slots {
		if f := status.CountFailures(sl.tasks, s.Now); f.Count > worst.Count {
			worst = f
		}
	}
	if worst.Count < minRestarts {
		return nil
	}

	return &wire.Restarts{
		Count:   worst.Count,
		AtLeast: worst.AtLeast,
		Error:   s.describeEnd(worst.Last),
		At:      worst.Last.EndedAt,
	}
}

// taskName names a global service's task after its node's name rather than its ID.
func (s *Swarm) taskName(t *cluster.Task) string {
	if t.Slot == 0 && t.NodeID != "" && !t.IsSide() {
		return t.ServiceName + "." + control.NodeDisplayName(s.Records, t.NodeID)
	}
	return t.Name()
}

func (s *Swarm) describeEnd(t *cluster.Task) string {
	node := control.NodeDisplayName(s.Records, t.NodeID)
	if hasFailed(t) {
		return fmt.Sprintf("%s failed on %s: %s", s.taskName(t), node, t.Status.Err)
	}
	return fmt.Sprintf("%s exited on %s", s.taskName(t), node)
}

// serviceState does not miss the completed tasks, which exited with 0 and are not to be restarted.
func serviceState(svc *cluster.Service, sum *serviceSummary, completed int) string {
	short := sum.Running+completed < sum.Desired
	switch {
	case short && sum.trouble.why != "" && sum.Running == 0:
		return "down"
	case short && sum.trouble.why != "":
		return "short"
	case sum.Restarts != nil:
		return "restarting"
	case status.HasUpdateState(&svc.Service, swarm.UpdateStatePaused, swarm.UpdateStateRollbackPaused):
		return "update paused"
	case svc.OnTrial():
		return "canary"
	case status.IsUpdating(&svc.Service):
		return "updating"
	case short:
		return "starting"
	case sum.Running == 0:
		return "stopped"
	}
	return "ok"
}

func (s *Swarm) jobState(svc *cluster.Service, sum *serviceSummary) string {
	done, failed, active, total := cluster.JobProgress(svc, s.Records.TasksByService(svc.ID))
	schedule, _ := cluster.ScheduleOf(&svc.Spec) // validated with the spec
	switch {
	case status.HasUpdateState(&svc.Service, swarm.UpdateStatePaused): // it is held
		return "update paused"
	case svc.RunWaits():
		return "updating"
	case active > 0 && sum.Restarts != nil:
		return "restarting"
	case active > 0 && sum.Running == 0 && sum.trouble.why != "":
		return "stuck"
	case active > 0:
		return "running"
	case failed > 0:
		return "failed"
	case schedule != nil && schedule.Suspended:
		return "suspended"
	case schedule != nil:
		return "scheduled"
	case done < total:
		return "running"
	}
	return "done"
}
