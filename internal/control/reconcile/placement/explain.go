package placement

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// filterNames holds the names of the filters in an explanation.
var filterNames = [numFilters]string{
	filterReady:       "ready",
	filterDisk:        "disk",
	filterResources:   "resources",
	filterAccess:      "privileges",
	filterVersion:     "version",
	filterGPUs:        "gpus",
	filterPlugins:     "plugins",
	filterEncryption:  "encryption",
	filterConstraints: "constraints",
	filterPlatform:    "platform",
	filterPorts:       "ports",
	filterMaxReplicas: "max replicas",
}

// Explain reports where the service's next task would be placed and why, and why its tasks are pending or have
// failed. It uses the same code as the planner. The caller adds the lines on image updates.
func Explain(snap *store.Snapshot, svc *cluster.Service, now time.Time) cluster.Explanation {
	e := cluster.Explanation{
		ServiceID:   svc.ID,
		ServiceName: svc.Spec.Name,
		Rebalancing: svc.Rebalancing,
		Nodes:       []cluster.NodeVerdict{},
		Waiting:     []cluster.WaitingTasks{},
		Failures:    summarizeFailures(snap, svc.ID),
		Findings:    status.Diagnose(snap, svc, now),
		Data:        homes.Explain(snap, svc),
		RolledBack:  svc.TagStatus().Rejected,
	}

	e.RebalanceNote = homes.DescribeRebalance(snap, svc)
	for _, risk := range homes.OrderRisks(snap, svc) {
		e.Data = append(e.Data, risk.String())
	}

	set := newNodeSet(snap)
	next := homes.NextTask(svc, explainedSlot(snap, svc))
	pl := set.newPlacer(next, now)
	data := set.resolveData(next)
	allowed := pl.candidatesForData(data)

	var passed []*candidate
	var refused []cluster.NodeVerdict
	candidates := map[string]*candidate{}
	for _, cand := range pl.candidates {
		candidates[cand.ID] = cand
	}

	for i := range set.nodes {
		node := &set.nodes[i]
		cand := candidates[node.ID]
		if cand == nil {
			cand = &candidate{nodeInfo: node, groups: pl.spreadGroups(node.Node)}
			v := pl.verdict(cand)
			v.Filter, v.Refusal = filterNames[filterReady], unavailableReason(node.Node)
			refused = append(refused, v)
			continue
		}

		if f := pl.failingFilter(cand); f != noFilter {
			v := pl.verdict(cand)
			v.Filter, v.Refusal = filterNames[f], pl.rejectionDetail(cand, f)
			refused = append(refused, v)
			continue
		}

		if len(allowed) < len(pl.candidates) && !slices.Contains(allowed, cand) {
			v := pl.verdict(cand)
			v.Filter, v.Refusal = filterData, pl.dataRefusal(data, cand)
			refused = append(refused, v)
			continue
		}

		passed = append(passed, cand)
	}

	slices.SortFunc(passed, func(x, y *candidate) int {
		return cmp.Or(
			slices.Compare(pl.sortKey(x), pl.sortKey(y)),
			cmp.Compare(x.Description.Hostname, y.Description.Hostname),
			cmp.Compare(x.ID, y.ID),
		)
	})

	for i, cand := range passed {
		v := pl.verdict(cand)
		v.Rank = i + 1
		e.Nodes = append(e.Nodes, v)
	}

	slices.SortFunc(refused, func(x, y cluster.NodeVerdict) int {
		return cmp.Or(cmp.Compare(x.Hostname, y.Hostname), cmp.Compare(x.ID, y.ID))
	})
	e.Nodes = append(e.Nodes, refused...)
	e.Waiting = append(e.Waiting, explainHookWait(snap, svc)...)
	e.Waiting = append(e.Waiting, set.explainWaiting(svc.ID, now)...)
	return e
}

// explainHookWait returns the tasks that keep their earlier template because the service waits for its hooks, or awaits
// promotion or room.
func explainHookWait(snap *store.Snapshot, svc *cluster.Service) []cluster.WaitingTasks {
	if svc.UpdateStatus == nil || !svc.KeepsPrevious() && cluster.RoomWait(svc.UpdateStatus) == "" {
		return nil
	}

	held := cluster.WaitingTasks{Reason: svc.UpdateStatus.Message, Tasks: []string{}}
	for t := range snap.TasksByService(svc.ID) {
		if t.WantsToRun() && !t.IsCanary() && (svc.KeepsPrevious() || !t.MatchesService(svc)) {
			held.Tasks = append(held.Tasks, t.ID)
		}
	}

	slices.Sort(held.Tasks)
	return []cluster.WaitingTasks{held}
}

func (pl *placer) verdict(cand *candidate) cluster.NodeVerdict {
	v := cluster.NodeVerdict{ID: cand.ID, Hostname: cand.Description.Hostname, Score: cluster.NodeScore{
		Failures: pl.counts.failures[cand.ID],
		Avoided:  pl.failureScore(cand) >= maxFailures,
		Own:      pl.counts.active[cand.ID],
		Tasks:    cand.liveTasks,
	}}
	v.Score.UnsupportedLimits = pl.unsupportedLimits(cand)
	for i, label := range pl.spread {
		value, _ := cluster.NodeLabel(label, cand.Node)
		v.Score.Spread = append(v.Score.Spread, cluster.SpreadGroup{
			Label: label,
			Value: value,
			Tasks: pl.groups[cand.groups[i]],
		})
	}

	return v
}

// unavailableReason returns why a node accepts no tasks at all.
func unavailableReason(n *cluster.Node) string {
	if n.Status.State != swarm.NodeStateReady {
		if n.Status.Message != "" {
			return fmt.Sprintf("the node is %s: %s", n.Status.State, n.Status.Message)
		}

		return fmt.Sprintf("the node is %s", n.Status.State)
	}

	if n.Spec.Availability == swarm.NodeAvailabilityDrain {
		return "the node is drained"
	}

	return "the node is paused"
}

// rejectionDetail returns why a filter rejects the node, with the requested and available values.
func (pl *placer) rejectionDetail(cand *candidate, filter int) string {
	switch filter {
	case filterDisk:
		return fmt.Sprintf("the disk was found %d%% full", cand.DiskFull)
	case filterResources:
		return strings.Join(pl.shortages(cand), "; ")
	case filterGPUs:
		return "missing GPU: no CDI spec there has " + strings.Join(cand.MissingGPUs(pl.gpus), ", ")
	case filterPlugins:
		var missing []string
		for _, p := range missingPlugins(pl.plugins, cand.Node) {
			missing = append(missing, strings.ToLower(p.Type)+" driver "+p.Name)
		}

		return "missing plugin: " + strings.Join(missing, ", ")
	case filterEncryption:
		return "encrypted networks are not possible there: " + cand.Encryption.UnavailableReason()
	case filterConstraints:
		for _, e := range pl.task.Spec.Placement.Constraints {
			c, err := cluster.ParseConstraint(e)
			if err != nil {
				return fmt.Sprintf("constraint %q: %s", e, err)
			}
			if !c.Match(cand.Node) {
				return fmt.Sprintf("constraint %s: the node has %q", e, c.NodeValue(cand.Node))
			}
		}
	case filterPlatform:
		var want []string
		for _, p := range pl.platforms {
			want = append(want, p.OS+"/"+p.Architecture)
		}

		have := cand.Description.Platform
		return fmt.Sprintf("the image is for %s, the node is %s/%s",
			strings.Join(want, ", "), have.OS, have.Architecture)
	case filterPorts:
		var taken []string
		for _, p := range pl.ports {
			if pl.nodes.loadDetails(cand.nodeInfo).ports[p] {
				taken = append(taken, fmt.Sprintf("%d/%s", p.Port, p.Protocol))
			}
		}

		return "host-mode port already in use: " + strings.Join(taken, ", ")
	case filterMaxReplicas:
		return fmt.Sprintf("max replicas per node: %d allowed, %d assigned",
			pl.maxReplicas, pl.counts.active[cand.ID]+pl.counts.leaving[cand.ID])
	}

	return filterMessage(filter, 1)
}

// shortages describes each resource of which the node has too little.
func (pl *placer) shortages(cand *candidate) []string {
	var out []string
	if requested := pl.cpuNeeded; requested > 0 && requested > cand.cpu {
		out = append(out, fmt.Sprintf("cpu: %g asked, %g free", float64(requested)/1e9, float64(max(cand.cpu, 0))/1e9))
	}

	if requested := pl.memoryNeeded; requested > 0 && requested > cand.memory {
		out = append(out, fmt.Sprintf("memory: %s asked, %s free",
			units.BytesSize(float64(requested)), units.BytesSize(float64(max(cand.memory, 0)))))
	}

	for _, kind := range slices.Sorted(maps.Keys(pl.generic)) {
		pool := pl.nodes.loadDetails(cand.nodeInfo).generic
		if requested := pl.generic[kind]; !pool.hasEnough(map[string]int64{kind: requested}) {
			free := max(pool.counts[kind], int64(len(pool.names[kind])), 0)
			out = append(out, fmt.Sprintf("%s: %d asked, %d free", kind, requested, free))
		}
	}

	return out
}

// explainWaiting groups the service's unplaced tasks by the reason they are waiting.
func (set *nodeSet) explainWaiting(service string, now time.Time) []cluster.WaitingTasks {
	byReason := map[string][]string{}
	var pl *placer
	deps := dependencyCache{snap: set.snap}
	quotas := policy.NewLedger(set.snap)
	for t := range set.snap.AllTasksOf(service) {
		if !t.WantsToRun() || t.Ended() || isPlaced(t) {
			continue
		}

		reason := t.Status.Err
		switch {
		case isPending(t) && deps.waitReason(t) != "":
			reason = deps.waitReason(t)
		case isPending(t) && quotas.WaitReason(t) != "":
			reason = quotas.WaitReason(t)
		case isPending(t):
			if pl == nil || pl.task.SpecVersion != t.SpecVersion || !sameRequirements(pl.task, t) {
				pl = set.newPlacer(t, now)
			}

			reason = "a node is about to be chosen"
			fits := func(cand *candidate) bool { return pl.failingFilter(cand) == noFilter }
			if !slices.ContainsFunc(pl.candidatesFor(t), fits) {
				reason = pl.rejectionMessage(t)
			}
		case reason == "":
			reason = "waits for its addresses"
		}

		byReason[reason] = append(byReason[reason], t.ID)
	}

	var out []cluster.WaitingTasks
	for reason, ids := range byReason {
		slices.Sort(ids)
		out = append(out, cluster.WaitingTasks{Reason: reason, Tasks: ids})
	}

	slices.SortFunc(out, func(x, y cluster.WaitingTasks) int {
		return cmp.Or(cmp.Compare(len(y.Tasks), len(x.Tasks)), cmp.Compare(x.Reason, y.Reason))
	})
	return out
}

// summarizeFailures groups the failed tasks in the service's history by node and error, most recent first.
func summarizeFailures(snap *store.Snapshot, service string) []cluster.TaskFailures {
	type kind struct {
		node  string
		state string
		err   string
		code  int
	}

	byKind := map[kind]*cluster.TaskFailures{}
	for t := range snap.AllTasksOf(service) {
		if t.Status.State != swarm.TaskStateFailed && t.Status.State != swarm.TaskStateRejected {
			continue
		}

		k := kind{node: t.NodeID, state: string(t.Status.State), err: t.Status.Err}
		if c := t.Status.ContainerStatus; c != nil {
			k.code = c.ExitCode
		}

		f := byKind[k]
		if f == nil {
			f = &cluster.TaskFailures{
				NodeID:   k.node,
				State:    k.state,
				Err:      k.err,
				ExitCode: k.code,
			}
			if n, ok := store.Get[*cluster.Node](snap, k.node); ok {
				f.Hostname = n.Description.Hostname
			}

			byKind[k] = f
		}

		f.Count++
		if f.LastTask == "" || t.Status.Timestamp.After(f.Last) {
			f.Last, f.LastTask = t.Status.Timestamp, t.ID
		}
	}

	out := []cluster.TaskFailures{}
	for _, f := range byKind {
		out = append(out, *f)
	}

	slices.SortFunc(out, func(x, y cluster.TaskFailures) int {
		return cmp.Or(y.Last.Compare(x.Last), cmp.Compare(x.LastTask, y.LastTask))
	})
	return out
}
