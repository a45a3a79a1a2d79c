package placement

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// Move is a task that would be better placed on another node.
type Move struct {
	Task *cluster.Task
	To   *cluster.Node
}

// SuggestMoves returns up to limit moves that spread a service more evenly, best first. The tasks must be running and
// share one spec.
//
// A task moves only to where [Planner] would place its replacement while it is marked [cluster.Task.Moving], and only
// if that node or its spread group has fewer of the service's tasks even without counting the task itself. Each move
// thus lowers the sum of squared counts at the outermost level that it changes, so rebalancing terminates and no task
// moves back.
func SuggestMoves(snap *store.Snapshot, tasks []*cluster.Task, limit int, now time.Time) []Move {
	if len(tasks) == 0 || limit <= 0 {
		return nil
	}

	pl := newNodeSet(snap).newPlacer(tasks[0], now)
	if pl.nodes.meetingFor(tasks[0]) != nil || cluster.HasFixedAddress(&tasks[0].Spec) {
		return nil
	}

	tasksByNode := map[string][]*cluster.Task{}
	for _, t := range tasks {
		tasksByNode[t.NodeID] = append(tasksByNode[t.NodeID], t)
	}

	for _, ts := range tasksByNode { // move the newest task first
		slices.SortFunc(ts, func(a, b *cluster.Task) int {
			return cmp.Or(b.CreatedAt.Compare(a.CreatedAt), cmp.Compare(a.ID, b.ID))
		})
	}

	var out []Move
	for len(out) < limit {
		from, to := pl.findMove(tasksByNode)
		if to == nil {
			break
		}

		t := tasksByNode[from.ID][0]
		tasksByNode[from.ID] = tasksByNode[from.ID][1:]
		out = append(out, Move{Task: t, To: to.Node})

		pl.counts.leaving[from.ID]++
		pl.adjustCount(from, -1)
		pl.nodes.reserveTask(to.nodeInfo, t)
		if len(pl.generic) > 0 {
			pl.nodes.loadDetails(to.nodeInfo).generic.allocate(pl.generic)
		}

		pl.adjustCount(to, 1)
	}

	return out
}

// adjustCount adds n to the service's task count on the node and in its spread groups.
func (pl *placer) adjustCount(cand *candidate, n int) {
	pl.counts.active[cand.ID] += n
	for _, g := range cand.groups {
		pl.groups[g] += n
	}
}

// findMove returns the source and target of a move that improves the spread, or nils.
func (pl *placer) findMove(tasksByNode map[string][]*cluster.Task) (from, to *candidate) {
	for _, src := range pl.fullestNodes(tasksByNode) {
		// Tentatively take a task off src.
		pl.counts.leaving[src.ID]++
		pl.adjustCount(src, -1)

		others := slices.DeleteFunc(slices.Clone(pl.candidates), func(cand *candidate) bool { return cand == src })
		best := newRanking(pl, others).best()
		better := best != nil && spreadsBetter(pl.sortKey(best), pl.sortKey(src))

		pl.adjustCount(src, 1)
		pl.counts.leaving[src.ID]--
		if better {
			return src, best
		}
	}

	return nil, nil
}

// spreadsBetter reports whether the sort key a is better than b for rebalancing. The penalty must be no worse.
// Beyond that only the service's own tasks count, since other services are no reason to move.
func spreadsBetter(a, b []int64) bool {
	const penalty, firstCount = 1, 2 // indexes into a sort key; its last element counts the tasks of all services
	return a[penalty] <= b[penalty] && slices.Compare(a[firstCount:len(a)-1], b[firstCount:len(b)-1]) < 0
}

// fullestNodes returns the node with the most of the service's tasks in each innermost spread group, fullest group
// first. If moving a task from it does not help, no move from its group does. Blocked and unavailable nodes are left
// alone.
func (pl *placer) fullestNodes(tasksByNode map[string][]*cluster.Task) []*candidate {
	byGroup := map[string]*candidate{}
	for _, cand := range pl.candidates {
		if cand.blocked != noFilter || len(tasksByNode[cand.ID]) == 0 {
			continue
		}

		g := strings.Join(cand.groups, "/")
		if prev := byGroup[g]; prev == nil || pl.counts.active[prev.ID] < pl.counts.active[cand.ID] {
			byGroup[g] = cand
		}
	}

	var out []*candidate
	for _, cand := range byGroup {
		out = append(out, cand)
	}

	slices.SortFunc(out, func(a, b *candidate) int {
		return cmp.Or(slices.Compare(pl.sortKey(b), pl.sortKey(a)), cmp.Compare(a.ID, b.ID))
	})
	return out
}
