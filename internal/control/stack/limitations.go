package stack

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/limitations"
)

// planLimitations adds the limitations to the answer to a deploy, and decides whether the client shows them.
func (s *submission) planLimitations(before, after *store.Snapshot, stack *cluster.Stack) {
	// A preview is thrown away, and the placeholders of an unfinished submission hide its mounts.
	if !s.cause.IsDeploy() || s.IsUnfinished || before.Preview(s.stack) != nil {
		return
	}

	s.out.Limitations = limitations.Find(before, after, s.stack)
	if s.ShowLimitations == "" {
		return
	}

	hash := limitations.Hash(s.out.Limitations)
	isDue := hash != stack.ShownLimitations || s.ShowLimitations == shoalapi.ShowAlways
	stack.ShownLimitations = hash

	s.out.ShowsLimitations = isDue && len(s.out.Limitations) > 0
}

// showsCause reports whether the plan shows a limitation with that cause.
func (s *submission) showsCause(c limitations.Cause) bool {
	hasCause := func(l shoalapi.Limitation) bool { return l.Kind == c.Kind }
	return s.out.ShowsLimitations && slices.ContainsFunc(s.out.Limitations, hasCause)
}
