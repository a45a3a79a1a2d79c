package swarm

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// opKind is an operation on a service.
type opKind int

const (
	opCreate opKind = iota
	opInspect
	opUpdate
	opRemove
)

func (k opKind) String() string { return [...]string{"create", "inspect", "update", "remove"}[k] }

// outcome classifies a response.
type outcome int

const (
	outcomeOK            outcome = iota
	outcomeNotFound              // there is no such service
	outcomeExists                // the name is in use
	outcomeOutOfSequence         // the version is stale
	outcomeUnknown               // the request may or may not have taken effect
)

func (r outcome) String() string {
	return [...]string{"done", "not found", "exists already", "out of sequence", "unknown"}[r]
}

// input is one request for a named service. Each value is written only once, so it identifies a version.
type input struct {
	kind   opKind
	value  string // the value to write
	expect string // for updates, the value of the version being replaced
}

type output struct {
	result outcome
	value  string // the value that inspect read
}

// history records the clients' requests and responses. It is safe for concurrent use.
type history struct {
	mu             sync.Mutex
	tick           int64
	valueByVersion map[string]string // keyed by "ID@version"
	ops            map[string][]porcupine.Operation
	// Counters; see runStats.
	acked   int
	reads   int
	stale   int
	refused int
	lost    int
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

// checkVersion returns an error if the same version was read before with a different value.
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

// serviceState is the model's state for one service name.
type serviceState struct {
	exists bool
	value  string
}

// serviceModel returns the sequential specification of a service, for porcupine.
func serviceModel() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return serviceState{} },
		Step: func(state, in, out any) (bool, any) { return stepModel(state.(serviceState), in.(input), out.(output)) },
		DescribeOperation: func(in, out any) string {
			return fmt.Sprintf("%v -> %v", in, out)
		},
	}
}

// stepModel applies one request and reports whether its output is legal. A request with an unknown outcome always
// takes effect, but may be ordered last.
func stepModel(s serviceState, in input, out output) (bool, serviceState) {
	if in.kind == opInspect {
		if !s.exists {
			return out == output{result: outcomeNotFound}, s
		}

		return out == output{result: outcomeOK, value: s.value}, s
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

// checkTimeout bounds the linearizability check of one service, in real time.
const checkTimeout = 20 * time.Second

// check returns an error if a service's history is not linearizable. It uses real time, so it must run outside the
// synctest bubble.
func (h *history) check() error {
	h.mu.Lock()
	defer h.mu.Unlock()

	for name, ops := range h.ops {
		ops = slices.Clone(ops)
		end := h.tick + 1
		for i := range ops {
			if ops[i].Output.(output).result == outcomeUnknown {
				ops[i].Return = end // it may take effect at any later time
			}
		}

		switch porcupine.CheckOperationsTimeout(serviceModel(), ops, checkTimeout) {
		case porcupine.Illegal:
			return fmt.Errorf("the history of service %s is not linearizable:\n%s", name, formatOperations(ops))
		case porcupine.Unknown:
			return fmt.Errorf("the history of service %s, %d requests, was not checked in %v",
				name, len(ops), checkTimeout)
		}
	}

	return nil
}

func formatOperations(ops []porcupine.Operation) string {
	slices.SortFunc(ops, func(a, b porcupine.Operation) int { return int(a.Call - b.Call) })
	var s string
	for _, o := range ops {
		in := o.Input.(input)
		out := o.Output.(output)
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
