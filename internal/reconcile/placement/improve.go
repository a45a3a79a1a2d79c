package placement

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// Move is a task that would be better placed on another node.
type Move struct {
	Task *cluster.Task
	To   *cluster.Node
}

// Improve says which of a service's tasks to replace by others so that the service is spread better, at most so many, the
// best first. The tasks are of one specification and run. A task moves only where [Planner] would place its successor
// while the task is leaving ([cluster.Task.Moving]), and only if that node has fewer of the service's tasks, or is in a
// spread group with fewer, even when the task itself is not counted. So each move makes the sum of the squared counts
// smaller, of the outermost groups that it changes first: a service that is moved until there is nothing to improve comes
// to rest, and nothing moves back.
func Improve(snap *store.Snapshot, tasks []*cluster.Task, limit int, now time.Time) []Move {
	if len(tasks) == 0 || limit <= 0 {
		return nil
	}

	pl := newNodeSet(snap).newPlacer(tasks[0], now)
	tasksByNode := map[string][]*cluster.Task{}
	for _, t := range tasks {
		tasksByNode[t.NodeID] = append(tasksByNode[t.NodeID], t)
	}

	for _, ts := range tasksByNode { // the youngest goes first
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
		pl.counts.addLeaving(from.ID)
		pl.adjustCount(from, -1)
		pl.nodes.reserveTask(to.nodeInfo, t)
		if len(pl.generic) > 0 {
			pl.nodes.loadDetails(to.nodeInfo).generic.allocate(pl.generic)
		}

		pl.adjustCount(to, 1)
	}

	return out
}

// adjustCount counts a task more or less on the node.
func (pl *placer) adjustCount(cand *candidate, n int) {
	pl.counts.active[cand.ID] += n
	for _, g := range cand.groups {
		pl.groups[g] += n
	}
}

// findMove is a node that one of the tasks is to leave and the one to which it goes; nil: none improves anything.
func (pl *placer) findMove(tasksByNode map[string][]*cluster.Task) (from, to *candidate) {
	for _, src := range pl.fullestNodes(tasksByNode) {
		pl.counts.addLeaving(src.ID)
		pl.adjustCount(src, -1)
		others := slices.DeleteFunc(slices.Clone(pl.candidates), func(cand *candidate) bool { return cand == src })
		best := newRanking(pl, others).best()
		better := best != nil && spreadsBetter(pl.sortKey(best), pl.sortKey(src))
		pl.adjustCount(src, 1)
		pl.counts.removeLeaving(src.ID)
		if better {
			return src, best
		}
	}

	return nil, nil
}

// spreadsBetter compares standings. The number of failures must not be worse, and of the rest only the service's own tasks
// count: what others have on a node is no reason to move.
func spreadsBetter(a, b []int64) bool {
	return a[1] <= b[1] && slices.Compare(a[2:len(a)-1], b[2:len(b)-1]) < 0
}

// fullestNodes are the nodes with the most of the service's tasks in each of the innermost groups, the fullest group first: if
// no task of these improves anything by moving, none in their groups does. Nodes that the service may not have, or that
// take no new tasks, are left as they are.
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
