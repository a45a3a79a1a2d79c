package placement

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"
)

// resourcePool holds a node's free generic resources by kind, as a count or as a list of names.
type resourcePool struct {
	counts map[string]int64
	names  map[string][]string // sorted
}

func newResourcePool(resources []swarm.GenericResource) resourcePool {
	p := resourcePool{}
	for _, r := range resources {
		p.add(r)
	}
	for _, names := range p.names {
		slices.Sort(names)
	}
	return p
}

func (p *resourcePool) add(r swarm.GenericResource) {
	if d := r.DiscreteResourceSpec; d != nil {
		if p.counts == nil {
			p.counts = map[string]int64{}
		}

		p.counts[d.Kind] += d.Value
	}

	if n := r.NamedResourceSpec; n != nil {
		if p.names == nil {
			p.names = map[string][]string{}
		}

		p.names[n.Kind] = append(p.names[n.Kind], n.Value)
	}
}

// subtract removes the resources granted to a task from the pool.
func (p *resourcePool) subtract(granted []swarm.GenericResource) {
	for _, r := range granted {
		if d := r.DiscreteResourceSpec; d != nil && p.counts != nil {
			p.counts[d.Kind] -= d.Value
		}
		if n := r.NamedResourceSpec; n != nil && p.names != nil {
			p.names[n.Kind] = slices.DeleteFunc(p.names[n.Kind], func(have string) bool { return have == n.Value })
		}
	}
}

// requestedAmounts sums a task's generic reservations by kind. Package control admits only counts, not names.
func requestedAmounts(requests []swarm.GenericResource) map[string]int64 {
	if len(requests) == 0 {
		return nil
	}

	w := map[string]int64{}
	for _, r := range requests {
		if d := r.DiscreteResourceSpec; d != nil && d.Value > 0 {
			w[d.Kind] += d.Value
		}
	}

	return w
}

func (p *resourcePool) hasEnough(want map[string]int64) bool {
	for kind, n := range want {
		if n > p.counts[kind] && n > int64(len(p.names[kind])) {
			return false
		}
	}
	return true
}

// allocate removes the requested amounts from the pool and returns them, choosing names in sorted order. The pool
// must have enough.
func (p *resourcePool) allocate(want map[string]int64) []swarm.GenericResource {
	var granted []swarm.GenericResource
	for _, kind := range slices.Sorted(maps.Keys(want)) {
		n := want[kind]
		if n <= p.counts[kind] {
			granted = append(granted, swarm.GenericResource{DiscreteResourceSpec: &swarm.DiscreteGenericResource{
				Kind:  kind,
				Value: n,
			}})
			continue
		}

		for _, name := range p.names[kind][:n] {
			granted = append(granted, swarm.GenericResource{NamedResourceSpec: &swarm.NamedGenericResource{
				Kind:  kind,
				Value: name,
			}})
		}
	}

	p.subtract(granted)
	return granted
}
