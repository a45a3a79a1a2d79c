package view

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/api/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/text"
)

// maxSummaryParts limits the services that a revision's summary names, and the settings that it names for each.
const maxSummaryParts = 3

// describeRevisions returns a stack's revisions, newest first.
func (r Reader) describeRevisions(stack string) []wire.Revision {
	configs := r.listRevisions(stack)
	out := make([]wire.Revision, len(configs))
	var previous map[string]swarm.ServiceSpec
	for i, c := range slices.Backward(configs) {
		stored, err := cluster.ParseRevision(&c.Spec)
		out[i] = wire.Revision{Number: cluster.RevisionNumber(&c.Spec), CreatedAt: c.CreatedAt, Summary: "unreadable"}
		if err == nil {
			out[i].Summary = r.summarizeRevision(stack, previous, stored.Services)
			out[i].Commit = stored.Commit
		}
		if previous == nil || !r.wasUndone(stack, c) {
			previous = stored.Services
		}
	}
	return out
}

// wasUndone reports whether the swarm has rolled a revision back, so that the next one did not start from it.
func (r Reader) wasUndone(name string, revision *cluster.Config) bool {
	stack, exists := store.Get[*cluster.Stack](r.Records, name)
	return exists && slices.ContainsFunc(stack.Outcomes, func(o cluster.Outcome) bool {
		return o.WentBack && o.Number == cluster.RevisionNumber(&revision.Spec)
	})
}

func (r Reader) summarizeRevision(stack string, from, to map[string]swarm.ServiceSpec) string {
	if from == nil {
		return text.Count(len(to), "service")
	}

	var parts []string
	for _, change := range r.compareRevisions(stack, from, to) {
		parts = append(parts, summarizeChange(change, from[change.Name], to[change.Name]))
	}
	return joinFirst(parts, "; ")
}

func summarizeChange(change wire.Change, from, to swarm.ServiceSpec) string {
	switch {
	case change.Action == "create":
		return change.Name + " added"
	case change.Action == "remove":
		return change.Name + " removed"
	case imageOf(&from.TaskTemplate) != imageOf(&to.TaskTemplate):
		return change.Name + " to " + imageOf(&to.TaskTemplate)
	case len(change.Fields) == 0: // the reader may not see the changed settings
		return change.Name + " changed"
	}

	var paths []string
	for _, f := range change.Fields {
		paths = append(paths, f.Path)
	}
	return change.Name + ": " + joinFirst(paths, ", ")
}

func joinFirst(parts []string, separator string) string {
	if more := len(parts) - maxSummaryParts; more > 0 {
		return fmt.Sprint(strings.Join(parts[:maxSummaryParts], separator), " and ", more, " more")
	}
	return strings.Join(parts, separator)
}

// RevisionChanges returns how STACK/REVISION differs from the last revision before it that was not undone.
func (r Reader) RevisionChanges(ref string) (*wire.RevisionChanges, error) {
	stack, number, _ := strings.Cut(ref, "/")
	configs := r.Records.Revisions(stack)
	i := slices.IndexFunc(configs, func(c *cluster.Config) bool {
		return strconv.Itoa(cluster.RevisionNumber(&c.Spec)) == number
	})
	if i < 1 || !r.sees(stack) {
		return nil, notFound("revision", "before "+number+" of stack "+stack)
	}

	previous := i - 1
	for previous > 0 && r.wasUndone(stack, configs[previous]) {
		previous--
	}

	from, err := cluster.ParseRevision(&configs[previous].Spec)
	if err != nil {
		return nil, err
	}

	to, err := cluster.ParseRevision(&configs[i].Spec)
	if err != nil {
		return nil, err
	}

	return &wire.RevisionChanges{
		Previous: cluster.RevisionNumber(&configs[previous].Spec),
		Changes:  r.compareRevisions(stack, from.Services, to.Services),
	}, nil
}

// compareRevisions returns a change for each service that differs, with the settings that the reader may see.
func (r Reader) compareRevisions(stack string, from, to map[string]swarm.ServiceSpec) (changes []wire.Change) {
	names := slices.AppendSeq(slices.Collect(maps.Keys(from)), maps.Keys(to))
	slices.Sort(names)

	view := visible.For(r.Person)
	for _, name := range slices.Compact(names) {
		change := wire.Change{Kind: "service", Action: "update", Name: name}
		old, existed := from[name]
		switch spec, exists := to[name]; {
		case !existed:
			change.Action = "create"
		case !exists:
			change.Action = "remove"
		case reflect.DeepEqual(old, spec):
			continue
		default:
			change.Fields = r.compareSettings(view.Spec(stack, old), view.Spec(stack, spec))
		}
		changes = append(changes, change)
	}
	return changes
}

func (s *Swarm) compareSettings(from, to swarm.ServiceSpec) []wire.Field {
	byPath := map[string]wire.Field{}
	for _, f := range dryrun.ListSettings(from, s.Records) {
		byPath[f.Path] = wire.Field{Path: f.Path, From: f.To}
	}
	for _, f := range dryrun.ListSettings(to, s.Records) {
		byPath[f.Path] = wire.Field{Path: f.Path, From: byPath[f.Path].From, To: f.To}
	}

	maps.DeleteFunc(byPath, func(_ string, f wire.Field) bool { return f.From == f.To })
	return slices.SortedFunc(maps.Values(byPath), func(a, b wire.Field) int { return strings.Compare(a.Path, b.Path) })
}
