package stack

import (
	"cmp"
	"maps"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
)

// findOutdatedFiles returns the [cluster.Outcome.OutdatedFiles] of a submission that is not yet among the stack's
// outcomes. The specs of an earlier revision are as outdated as they were then.
func (s *submission) findOutdatedFiles(snap *store.Snapshot, stack *cluster.Stack) cluster.OutdatedFiles {
	base := stack.FindOutcome(cmp.Or(s.out.RolledBackTo, s.BasedOn, stack.Latest().Number))
	submitted, outdated := s.specs(), maps.Clone(base.OutdatedFiles)
	maps.DeleteFunc(outdated, func(name string, _ []string) bool {
		if _, isSubmitted := submitted[name]; isSubmitted {
			return s.cause == transition.Deploy
		}
		return !slices.Contains(s.leftovers, name)
	})
	if len(outdated) == 0 {
		outdated = nil // as stored, so that a repeated deploy writes nothing
	}
	if !s.cause.IsDeploy() {
		return outdated
	}

	var newer []cluster.FolderDelivery
	for _, spec := range submitted {
		newer = append(newer, outdated.ListCurrent(&spec)...)
	}
	for _, name := range s.leftovers {
		if service, exists := snap.StackService(s.stack, name); exists {
			outdated = outdated.With(&service.Spec, newer)
		}
	}
	return outdated
}
