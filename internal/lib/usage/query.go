package usage

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Kind is a kind of [Subject].
type Kind string

// The kinds of subject.
const (
	Tasks    Kind = "tasks"
	Services Kind = "services"
	Nodes    Kind = "nodes"
	// Canaries are the canary tasks of a service, under the service's name. They have only the [RequestMeasures].
	Canaries Kind = "canaries"
)

// measuresByKind is also the order of the values in history files. A change needs a new version of their format.
var measuresByKind = map[Kind][]Measure{
	Tasks: {
		CPU, Memory, Cache, Swap, Throttled, Processes, Received, Sent, Read, Written, Connections,
		CPUPeak, MemoryPeak,
	},
	Services: {
		CPU, Memory, TaskCount, Received, Sent, Read, Written, Connections,
		CPUPeak, MemoryPeak, TaskCPUPeak, TaskMemoryPeak, LimitPeak,
	},
	Nodes: {
		CPU, Memory, TaskCount, Swap, IOWait, Steal, Pressure, Disk, Inodes, Received, Sent, Read, Written,
		CPUPeak, MemoryPeak,
	},
}

// Measures returns what the nodes measure of this kind. The caller must not modify it.
func (k Kind) Measures() []Measure { return measuresByKind[k] }

// AllMeasures returns what can be asked of this kind: its [Kind.Measures], and any [RequestMeasures].
func (k Kind) AllMeasures() []Measure {
	if k == Services || k == Canaries {
		return slices.Concat(k.Measures(), RequestMeasures())
	}
	return k.Measures()
}

// ParseMeasure returns this kind's measure of the given name.
func (k Kind) ParseMeasure(name string) (Measure, error) {
	var names []string
	for _, m := range k.AllMeasures() {
		if strings.EqualFold(strings.ReplaceAll(strings.TrimSpace(name), "-", "_"), m.String()) {
			return m, nil
		}
		names = append(names, m.String())
	}

	return 0, fmt.Errorf("%s have no measure %q: choose from %s", k, name, strings.Join(names, ", "))
}

// Query selects a part of the history.
type Query struct {
	Of Kind
	// Name is a name, an ID or at least 12 characters of one. Tasks are also found by their service. Empty means all.
	Name     string
	Measures []string // empty means all
	// Since and Until default to the last hour.
	Since, Until time.Time
	// Step is the least time between points, and Points their largest number. Zero means as fine as possible.
	Step   time.Duration
	Points int
	// Now is the swarm time of the manager that was asked. It makes all nodes choose the same points.
	Now time.Time
}

// The least number of characters that select an ID.
const (
	shortID     = 12
	ShortTaskID = 4 // after a name, as in "web.1.k3f9"
)

// Matches reports whether the query selects s.
func (q *Query) Matches(s Subject) bool {
	named := func(name, id string) bool {
		return strings.EqualFold(name, q.Name) || len(q.Name) >= shortID && strings.HasPrefix(id, q.Name)
	}
	withID := func(name string) bool {
		id, ok := strings.CutPrefix(q.Name, name+".")
		return ok && len(id) >= ShortTaskID && strings.HasPrefix(s.ID, id)
	}

	return q.Name == "" || named(s.Name, s.ID) || named(s.Service, s.ServiceID) || withID(s.Name) || withID(s.Service)
}

// Result is the response to a [Query]. Point i covers the Step seconds from Start + i*Step, but not beyond End.
type Result struct {
	Start, End time.Time
	Step       int64
	Series     []Series
	Kills      []Kill // oldest first
	Missing    []Missing
}

// Series holds the history of one subject.
type Series struct {
	Subject
	// Summary covers the part of the whole range in which the subject was measured.
	Summary Row
	Values  map[string][]Value // by measure
}

// Missing names a node whose values a result lacks, in whole or in part.
type Missing struct{ Node, Why string }
