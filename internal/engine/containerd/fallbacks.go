package containerd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/engine/containerd/crun"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	maxReasonLength = 300 // characters
	// maxReasons bounds the report, since crun's errors may differ for every container.
	maxReasons     = 8
	namesPerReason = 2
)

// Fallbacks tells where the engine uses runc although it prefers crun.
type Fallbacks struct {
	// Reasons has a line for each cause, with the running containers that it affects.
	Reasons []string
	// LastError is crun's latest error for a container that runc could create, or "".
	LastError string
}

// Fallbacks returns which containers fall back to runc, and why.
func (e *Engine) Fallbacks() Fallbacks {
	f := Fallbacks{Reasons: listFallbacks(e.ledger.All())}
	if problem := e.cfg.crunProblem; problem != nil {
		f.Reasons = slices.Insert(f.Reasons, 0, "all new containers: "+problem.Error())
	}
	if last := e.crunError.Load(); last != nil {
		f.LastError = *last
	}
	return f
}

// explainFallback turns an error of createWithCrun into a line for users, and reports whether crun was tried at all.
func explainFallback(err error) (reason string, isRefusal bool) {
	if errors.As(err, new(crun.NeedsRuncError)) {
		return err.Error(), false
	}
	return fmt.Sprintf("with crun, %.*s", maxReasonLength, text.Printable(err.Error())), true
}

// listFallbacks groups the running containers by their reason for runc.
func listFallbacks(containers []*ledger.Container) []string {
	names := map[string][]string{}
	for _, c := range containers {
		if reason := c.State.RuncReason; reason != "" && c.Running() {
			names[reason] = append(names[reason], strings.TrimPrefix(c.Name, "/"))
		}
	}

	var lines []string
	others := 0
	for _, reason := range slices.Sorted(maps.Keys(names)) {
		if len(lines) == maxReasons {
			others += len(names[reason])
			continue
		}

		slices.Sort(names[reason])
		lines = append(lines, text.ListSome(names[reason], namesPerReason)+": "+reason)
	}

	if others > 0 {
		lines = append(lines, text.Count(others, "container")+": other reasons")
	}
	return lines
}
