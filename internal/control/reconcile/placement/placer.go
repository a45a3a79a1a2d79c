package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/monitor/status"
)

// The filters that can reject a node, in the order in which they are applied.
const (
	filterReady = iota
	filterDisk
	filterResources
	filterAccess
	filterVersion
	filterGPUs
	filterPlugins
	filterEncryption
	filterConstraints
	filterPlatform
	filterPorts
	filterMaxReplicas
	numFilters
)

// noFilter is the result for a node that passes all filters.
const noFilter = numFilters

// filterMessage describes, in Swarm's wording, that a filter rejected the given number of nodes.
func filterMessage(filter, nodes int) string {
	if filter == filterMaxReplicas {
		return "max replicas per node limit exceed"
	}
	if filter == filterAccess {
		return accessDeniedMessage
	}

	if filter == filterReady {
		if nodes == 1 {
			return "1 node not available for new tasks"
		}

		return fmt.Sprintf("%d nodes not available for new tasks", nodes)
	}

	what := [...]string{
		filterDisk:        "disk nearly full",
		filterResources:   "insufficient resources",
		filterVersion:     "Shoal needs an upgrade",
		filterGPUs:        "missing GPU",
		filterPlugins:     "missing plugin",
		filterEncryption:  "encrypted networks not possible",
		filterConstraints: "scheduling constraints not satisfied",
		filterPlatform:    "unsupported platform",
		filterPorts:       "host-mode port already in use",
	}[filter]
	if nodes == 1 {
		return what + " on 1 node"
	}

	return fmt.Sprintf("%s on %d nodes", what, nodes)
}

// placer places tasks that belong to the same service and have the same requirements.
type placer struct {
	*field
	nodes       *nodeSet
	task        *cluster.Task // a representative task
	maxReplicas int
	counts      *serviceCounts
	sameImage   []*serviceCounts // see countSameImage
	groups      map[string]int   // number of the service's tasks, by spread group

	ranking      *ranking // built on first use
	rankingDepth int      // for how many placements the ranking was built
	rankingEnd   int      // the value of nodes.placements at which it is outdated
}

// newPlacer returns a placer for tasks like t.
func (set *nodeSet) newPlacer(t *cluster.Task, now time.Time) *placer {
	pl := &placer{
		field:     set.fieldFor(t),
		nodes:     set,
		task:      t,
		counts:    set.countTasks(t.ServiceID, now),
		sameImage: set.countSameImage(t, now),
		groups:    map[string]int{},
	}
	if p := t.Spec.Placement; p != nil {
		pl.maxReplicas = int(min(p.MaxReplicas, 1<<31-1))
	}

	if len(pl.spread) > 0 {
		for id, n := range pl.counts.active {
			if info := set.findNode(id); info != nil {
				for _, g := range pl.spreadGroups(info.Node) {
					pl.groups[g] += n
				}
			}
		}
	}

	return pl
}

// placeTask reserves room on the best node. It returns the node and the generic resources granted there, or nil if no
// node fits.
func (pl *placer) placeTask(t *cluster.Task) (*cluster.Node, []swarm.GenericResource) {
	best := pl.bestCandidate(t)
	if best == nil {
		return nil, nil
	}

	if m := pl.nodes.homesFor(t); m != nil {
		m.Place(t, best.ID)
	}
	if meeting := pl.nodes.meetingFor(t); meeting != nil {
		meeting.Node = cmp.Or(meeting.Node, best.ID)
	}

	if old := pl.nodes.snap.PredecessorOf(t); old != nil && old.NodeID == best.ID {
		return best.Node, pl.reserveInPlaceOf(old, best, t)
	}
	return best.Node, pl.reserveOn(best, t)
}

// reserveOn reserves room for the task on a node, and returns the generic resources granted there.
func (pl *placer) reserveOn(cand *candidate, t *cluster.Task) []swarm.GenericResource {
	pl.nodes.reserveTask(cand.nodeInfo, t)
	if !t.IsSide() {
		pl.adjustCount(cand, 1)
	}
	if len(pl.generic) == 0 {
		return nil
	}

	return pl.nodes.loadDetails(cand.nodeInfo).generic.allocate(pl.generic)
}

// bestCandidate returns the node to place the task on, or nil.
func (pl *placer) bestCandidate(t *cluster.Task) *candidate {
	if old := pl.nodes.snap.PredecessorOf(t); old != nil {
		return pl.bestForSuccessor(t, old)
	}

	allowed := pl.candidatesFor(t)
	if best := pl.bestAmong(allowed); best != nil {
		return best
	}
	return pl.fullOwnerAmong(allowed, t)
}

func (pl *placer) bestAmong(allowed []*candidate) *candidate {
	switch {
	case len(allowed) == 1 && pl.failingFilter(allowed[0]) == noFilter:
		return allowed[0]
	case len(allowed) <= 1:
		return nil
	case len(allowed) < len(pl.candidates):
		return newRanking(pl, allowed).best()
	}

	if pl.nodes.placements >= pl.rankingEnd {
		pl.renewRanking()
	}
	return pl.ranking.best()
}

// candidatesFor returns the nodes to consider for a task. A global task is bound to its own node, and others may be
// bound by their data.
func (pl *placer) candidatesFor(t *cluster.Task) []*candidate {
	if t.Global {
		return pl.candidateOn(t.NodeID)
	}

	data := pl.nodes.resolveData(t)
	allowed := pl.preferProbedNode(t, pl.candidatesForData(data))
	allowed = pl.preferNodeWithFiles(t, allowed)
	if len(data.Volumes) == 0 {
		return pl.preferNeighbors(t, pl.preferLastNode(t, allowed))
	}
	return allowed
}

// candidateOn returns the node as the only candidate, or none if it is unavailable.
func (pl *placer) candidateOn(nodeID string) []*candidate { return onlyNode(pl.candidates, nodeID) }

func onlyNode(sorted []*candidate, nodeID string) []*candidate {
	i, ok := slices.BinarySearchFunc(sorted, nodeID, func(cand *candidate, id string) int {
		return cmp.Compare(cand.ID, id)
	})
	if !ok {
		return nil
	}

	return sorted[i : i+1]
}

// rejectionMessage explains in Swarm's wording why the task cannot be placed. The result is cached, so call it only
// after all placements of the plan.
func (pl *placer) rejectionMessage(t *cluster.Task) string {
	if t.Global {
		if cand := pl.candidatesFor(t); len(cand) > 0 {
			return filterMessage(pl.failingFilter(cand[0]), 1)
		}

		return filterMessage(filterReady, 1)
	}

	if message := pl.dataMessage(t); message != "" {
		return message
	}

	var limit replicaLimit
	if pl.maxReplicas > 0 {
		limit = replicaLimit{t.ServiceID, pl.maxReplicas}
	}

	if pl.rejections[limit] == "" {
		failed := pl.excluded
		for _, cand := range pl.candidates {
			if f := pl.failingFilter(cand); f != noFilter {
				failed[f]++
			}
		}

		pl.rejections[limit] = noSuitableNodeMessage(failed)
	}

	return pl.rejections[limit]
}

// failingFilter returns the first filter that currently rejects the node, or noFilter.
func (pl *placer) failingFilter(cand *candidate) int {
	if cand.blocked == filterDisk {
		return filterDisk
	}
	if pl.cpuNeeded > 0 && pl.cpuNeeded > cand.cpu ||
		pl.memoryNeeded > 0 && pl.memoryNeeded > cand.memory ||
		len(pl.generic) > 0 && !pl.nodes.loadDetails(cand.nodeInfo).generic.hasEnough(pl.generic) {
		return filterResources
	}
	if cand.blocked != noFilter {
		return cand.blocked
	}

	portInUse := func(p cluster.HostPort) bool { return pl.nodes.loadDetails(cand.nodeInfo).ports[p] }
	if slices.ContainsFunc(pl.ports, portInUse) {
		return filterPorts
	}
	if pl.maxReplicas > 0 && pl.counts.active[cand.ID]+pl.counts.leaving[cand.ID] >= pl.maxReplicas {
		return filterMaxReplicas
	}

	return noFilter
}

// failureScore ranks a node by the service's recent failures on it. All counts below maxFailures score the same.
func (pl *placer) failureScore(cand *candidate) int {
	return max(pl.counts.failures[cand.ID], maxFailures-1)
}

// penalty ranks a node before any spreading does; lower is better. A task that runs without its limit is still better
// than one that keeps failing.
func (pl *placer) penalty(cand *candidate) int {
	return 2*(pl.failureScore(cand)-(maxFailures-1)) + min(len(pl.unsupportedLimits(cand)), 1)
}

func (pl *placer) unsupportedLimits(cand *candidate) []string {
	return status.FindUnsupportedLimits(cand.Node, &pl.task.Spec)
}

// noSuitableNodeMessage summarizes how many nodes each filter rejected, most frequent first.
func noSuitableNodeMessage(failed [numFilters]int) string {
	var order []int
	for f, n := range failed {
		if n > 0 {
			order = append(order, f)
		}
	}

	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(failed[b], failed[a]) })
	var parts []string
	for _, f := range order {
		parts = append(parts, filterMessage(f, failed[f]))
	}

	if len(parts) == 0 {
		return "no suitable node"
	}

	return "no suitable node (" + strings.Join(parts, "; ") + ")"
}
