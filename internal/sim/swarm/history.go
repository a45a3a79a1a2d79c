package swarm

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// opKind is a verb of the control API.
type opKind int

const (
	opCreate opKind = iota
	opInspect
	opUpdate
	opRemove
)

func (k opKind) String() string { return [...]string{"create", "inspect", "update", "remove"}[k] }

// outcome is what a request's answer says.
type outcome int

const (
	outcomeOK            outcome = iota
	outcomeNotFound              // there is no such service
	outcomeExists                // the name is in use
	outcomeOutOfSequence         // the version is an old one
	outcomeUnknown               // nobody knows what became of it
)

func (r outcome) String() string {
	return [...]string{"done", "not found", "exists already", "out of sequence", "unknown"}[r]
}

// input is one request about the service of a name. Every value is written once, so a value stands for a version.
type input struct {
	kind   opKind
	value  string // that is written
	expect string // update: the value of the version that the request names
}

type output struct {
	result outcome
	value  string // inspect: what was read
}

// history is what clients asked and heard. It is safe for concurrent use.
type history struct {
	mu             sync.Mutex
	tick           int64
	valueByVersion map[string]string // "ID@version" -> value, as they were read
	ops            map[string][]porcupine.Operation
	// counts
	acked, reads, stale, refused, lost int
}

func (h *history) begin() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tick++
	return h.tick
}

// end records a request that may have had an effect.
func (h *history) end(client int, host, name string, call int64, in input, out output) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tick++
	switch {
	case out.result == outcomeUnknown && in.kind == opInspect:
		return
	case out.result == outcomeUnknown:
		h.lost++
	case in.kind == opInspect:
		h.reads++
	default:
		h.acked++
	}

	h.ops[name] = append(h.ops[name], porcupine.Operation{
		ClientId: client,
		Input:    in,
		Call:     call,
		Output:   out,
		Return:   h.tick,
		Metadata: host,
	})
}

// checkVersion checks that a version has one value only.
func (h *history) checkVersion(id string, version uint64, value string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	key := fmt.Sprintf("%s@%d", id, version)
	if had, ok := h.valueByVersion[key]; ok && had != value {
		return fmt.Errorf("service %s has two values at version %d: %q and %q", id, version, had, value)
	}
	h.valueByVersion[key] = value
	return nil
}

// serviceState is the model: a name's service, or none.
type serviceState struct {
	exists bool
	value  string
}

// serviceModel says what a service may answer when requests follow each other.
func serviceModel() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return serviceState{} },
		Step: func(state, in, out any) (bool, any) { return stepModel(state.(serviceState), in.(input), out.(output)) },
		DescribeOperation: func(in, out any) string {
			return fmt.Sprintf("%v -> %v", in, out)
		},
	}
}

// stepModel is a request. One of unknown outcome takes effect at its place in the order, which may be the last.
func stepModel(s serviceState, in input, out output) (bool, serviceState) {
	if in.kind == opInspect {
		return out == output{result: outcomeNotFound} && !s.exists || out.result == outcomeOK && s.exists && out.value == s.value, s
	}

	want, next := outcomeOK, serviceState{true, in.value}
	switch {
	case in.kind == opCreate && s.exists:
		want, next = outcomeExists, s
	case in.kind != opCreate && !s.exists:
		want, next = outcomeNotFound, s
	case in.kind == opUpdate && in.expect != s.value:
		want, next = outcomeOutOfSequence, s
	case in.kind == opRemove:
		next = serviceState{}
	}

	return out.result == want || out.result == outcomeUnknown, next
}

// checkTimeout bounds the search for an order, in real time.
const checkTimeout = 20 * time.Second

// check says which service's history no order explains. It must not be called in a bubble: it uses real time.
func (h *history) check() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for name, ops := range h.ops {
		ops = slices.Clone(ops)
		end := h.tick + 1
		for i := range ops {
			if ops[i].Output.(output).result == outcomeUnknown {
				ops[i].Return = end // it may take effect whenever
			}
		}

		switch porcupine.CheckOperationsTimeout(serviceModel(), ops, checkTimeout) {
		case porcupine.Illegal:
			return fmt.Errorf("the history of service %s is not linearizable:\n%s", name, formatOperations(ops))
		case porcupine.Unknown:
			return fmt.Errorf("the history of service %s, %d requests, was not checked in %v", name, len(ops), checkTimeout)
		}
	}

	return nil
}

func formatOperations(ops []porcupine.Operation) string {
	slices.SortFunc(ops, func(a, b porcupine.Operation) int { return int(a.Call - b.Call) })
	var s string
	for _, o := range ops {
		in, out := o.Input.(input), o.Output.(output)
		s += fmt.Sprintf("  [%d, %d] client %d at %s: %v", o.Call, o.Return, o.ClientId, o.Metadata, in.kind)
		if in.expect != "" {
			s += fmt.Sprintf(" of %q", in.expect)
		}

		if in.value != "" {
			s += fmt.Sprintf(" to %q", in.value)
		}

		s += fmt.Sprintf(": %v", out.result)
		if out.value != "" {
			s += fmt.Sprintf(" %q", out.value)
		}

		s += "\n"
	}

	return s
}
