package routes

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"shoal.dev/shoal/internal/cluster/store"
)

// maxTableBytes limits all routes, which must fit into one message to a node, beside the certificates and the mesh.
const maxTableBytes = 48 << 20

// resolvedService is a service's part of the table, before equal routes are merged.
type resolvedService struct {
	name    string
	stack   string // for a service without one, a name of its own
	entries []*Entry
	bytes   int
}

func (r *resolver) resolveService(src source) resolvedService {
	name, stack := src.service.Subject()
	s := resolvedService{name: name, stack: cmp.Or(stack, "/"+name)}

	r.copiedBytes = 0
	for _, router := range routerNames(src.defs.Routers) {
		e := r.resolveRouter(src, router)
		s.entries = append(s.entries, e)
		s.bytes += encodedSize(&e.Route)
	}

	return s
}

func encodedSize(v any) int {
	encoded, _ := json.Marshal(v) // plain data
	return len(encoded)
}

// leaveOutLargest takes the routes from the largest stacks until the rest are within the limit, and returns entries
// that say so. A stack loses all, since its broader routes would get the requests of one with a login.
func leaveOutLargest(services []resolvedService, limit int) (problems Table) {
	total, byStack := 0, map[string]int{}
	for _, s := range services {
		total += s.bytes
		byStack[s.stack] += s.bytes
	}
	if total <= limit {
		return nil
	}

	isLeftOut := map[string]bool{}
	largestFirst := func(a, b string) int { return cmp.Or(cmp.Compare(byStack[b], byStack[a]), cmp.Compare(a, b)) }
	for _, stack := range slices.SortedFunc(maps.Keys(byStack), largestFirst) {
		isLeftOut[stack] = total > limit
		total -= byStack[stack]
	}

	for i, s := range services {
		if isLeftOut[s.stack] && len(s.entries) > 0 {
			problem := fmt.Sprintf("is not served: the swarm's routes exceed %d MiB, and its stack's are among the "+
				"largest, with %d KiB: use fewer routers or shorter labels", limit>>20, byStack[s.stack]>>10)
			problems = append(problems, &Entry{Service: s.name, Problem: problem})
			services[i].entries = nil
		}
	}

	return problems
}

// MeasureStack returns the bytes that a stack's routes take of each edge's configuration.
func MeasureStack(snap *store.Snapshot, stack string) (bytes int) {
	r := newResolver(snap)
	for _, src := range readStack(snap, stack) {
		bytes += r.resolveService(src).bytes
	}
	return bytes
}
