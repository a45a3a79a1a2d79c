package placement

import (
	"cmp"
	"container/heap"
	"slices"
)

// ranking finds the best node for each task of a job in turn without looking at all of them every time: one where the
// service does not keep failing, in the spread group with the fewest of its tasks, with the fewest of its tasks, with the
// fewest tasks at all.
//
// During a plan a node only gets worse for a job: what the plan places takes room and is counted, and nothing is given
// back. So the nodes are ordered once. Where a node has become worse since, by this job or another, its place in the order
// is too good; it is put right when the node comes up, and a node that the job may not have then is dropped for good.
//
// Nodes are ordered within the groups that the job is spread over, and groups by their best: a task that is placed makes one
// group worse, not each of its nodes.
type ranking struct {
	placer *placer
	root   *rankEntry
}

// rankEntry is a node, or the nodes of one group.
type rankEntry struct {
	// key orders spots of one level, the lower the better, as it was when last looked at: of a node the service's tasks and
	// all tasks there; of a group what rank says, then the key of its best.
	key      []int64
	node     *candidate // of a group its best
	children rankHeap   // of a group; those that are dropped are missing
	rank     func() int64
}

// newRanking orders nodes for the job.
func newRanking(pl *placer, candidates []*candidate) *ranking {
	r := &ranking{placer: pl}
	leaves := make([]rankEntry, len(candidates))
	keys := make([]int64, 2*len(candidates))
	var all rankHeap
	for i, cand := range candidates {
		leaves[i] = rankEntry{node: cand, key: keys[2*i : 2*i+2 : 2*i+2]}
		if r.refresh(&leaves[i]) {
			all = append(all, &leaves[i])
		}
	}

	r.root = r.buildGroup(all, 0, func() int64 { return 0 })
	return r
}

// sortKey is what the node is compared by with others, the lower the better, also if the job may not have it: a zero, the
// failures, the tasks in each of its groups, the service's tasks there, all tasks there.
func (pl *placer) sortKey(cand *candidate) []int64 {
	r := &ranking{placer: pl}
	leaf := &rankEntry{node: cand, key: make([]int64, 2)}
	r.refresh(leaf)
	return r.buildGroup(rankHeap{leaf}, 0, func() int64 { return 0 }).key
}

// buildGroup makes the spot of nodes that are alike down to the level: below all nodes are those that failed as often, and below
// them a level for each preference.
func (r *ranking) buildGroup(nodes rankHeap, level int, rank func() int64) *rankEntry {
	e := &rankEntry{children: nodes, rank: rank}
	switch {
	case level == 0:
		e.children = partition(nodes, r.placer.failureScore, func(failures int, ns rankHeap) *rankEntry {
			return r.buildGroup(ns, 1, func() int64 { return int64(failures) })
		})
	case level <= len(r.placer.spread):
		name := func(cand *candidate) string { return cand.groups[level-1] }
		e.children = partition(nodes, name, func(g string, ns rankHeap) *rankEntry {
			return r.buildGroup(ns, level+1, func() int64 { return int64(r.placer.groups[g]) })
		})
	}

	heap.Init(&e.children)
	e.adoptBestChild()
	return e
}

// partition makes a spot of the nodes of each group, in no order.
func partition[K comparable](nodes rankHeap, keyOf func(*candidate) K, build func(K, rankHeap) *rankEntry) (out rankHeap) {
	groups := map[K]rankHeap{}
	for _, n := range nodes {
		k := keyOf(n.node)
		groups[k] = append(groups[k], n)
	}

	for k, ns := range groups {
		out = append(out, build(k, ns))
	}

	return out
}

// best is the node to place the next task on, or nil if no node is left.
func (r *ranking) best() *candidate {
	if !r.refresh(r.root) {
		return nil
	}
	return r.root.node
}

// refresh brings the spot's key up to date; false: the job may have no node of it.
func (r *ranking) refresh(e *rankEntry) bool {
	if e.rank == nil {
		e.key[0], e.key[1] = int64(r.placer.counts.active[e.node.ID]), int64(e.node.liveTasks)
		return r.placer.failingFilter(e.node) == noFilter
	}

	for len(e.children) > 0 {
		top := e.children[0]
		if !r.refresh(top) {
			heap.Pop(&e.children)
			continue
		}

		heap.Fix(&e.children, 0)
		if e.children[0] == top {
			e.adoptBestChild()
			return true
		}
	}

	return false
}

// adoptBestChild gives a group its rank and the key of its best.
func (e *rankEntry) adoptBestChild() {
	e.key = append(e.key[:0], e.rank())
	if len(e.children) > 0 {
		e.key = append(e.key, e.children[0].key...)
		e.node = e.children[0].node
	}
}

// rankHeap is a heap with the best spot first.
type rankHeap []*rankEntry

func (h rankHeap) Len() int       { return len(h) }
func (h rankHeap) Swap(i, pl int) { h[i], h[pl] = h[pl], h[i] }
func (h *rankHeap) Push(x any)    { *h = append(*h, x.(*rankEntry)) }
func (h *rankHeap) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	*h = (*h)[:last]
	return e
}

func (h rankHeap) Less(i, pl int) bool {
	a, b := h[i], h[pl]
	if c := slices.Compare(a.key, b.key); c != 0 {
		return c < 0
	}
	return cmp.Or(cmp.Compare(a.node.tieBreaker, b.node.tieBreaker), cmp.Compare(a.node.ID, b.node.ID)) < 0
}
