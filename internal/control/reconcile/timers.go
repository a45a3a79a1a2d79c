package reconcile

import (
	"container/heap"
	"time"
)

// timers holds at most one deadline per key. Heap entries that no longer match their key's deadline are dropped
// lazily.
type timers struct {
	deadlines map[Key]time.Time
	heap      timerHeap
}

type timer struct {
	at  time.Time
	key Key
}

func (t *timers) set(k Key, at time.Time) {
	if at.IsZero() {
		delete(t.deadlines, k)
		return
	}

	if t.deadlines[k].Equal(at) {
		return
	}

	t.deadlines[k] = at
	heap.Push(&t.heap, timer{at, k})
}

func (t *timers) dropStale() {
	for len(t.heap) > 0 && !t.deadlines[t.heap[0].key].Equal(t.heap[0].at) {
		heap.Pop(&t.heap)
	}
}

// popDue removes and returns the keys whose deadline has been reached.
func (t *timers) popDue(now time.Time) []Key {
	var keys []Key
	for t.dropStale(); len(t.heap) > 0 && !t.heap[0].at.After(now); t.dropStale() {
		k := heap.Pop(&t.heap).(timer).key
		delete(t.deadlines, k)
		keys = append(keys, k)
	}
	return keys
}

// earliest returns the next deadline, or zero if there is none.
func (t *timers) earliest() time.Time {
	t.dropStale()
	if len(t.heap) == 0 {
		return time.Time{}
	}
	return t.heap[0].at
}

type timerHeap []timer

func (h timerHeap) Len() int { return len(h) }
func (h timerHeap) Less(i, j int) bool {
	if h[i].at.Equal(h[j].at) {
		return h[i].key < h[j].key
	}
	return h[i].at.Before(h[j].at)
}
func (h timerHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *timerHeap) Push(x any)   { *h = append(*h, x.(timer)) }
func (h *timerHeap) Pop() any {
	old := *h
	x := old[len(old)-1]
	*h = old[:len(old)-1]
	return x
}
