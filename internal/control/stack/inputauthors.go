package stack

import (
	"cmp"
	"context"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/variables"
)

// This file records who has written a stack's files, as package variables does for its variables. inputcheck.go acts on
// that. See docs/internals/design/authorization.md.

// noteFilesAuthor sets the [cluster.VariableUse.FilesBy] of a submission that has Variables.
func (s *submission) noteFilesAuthor(ctx context.Context, snap *store.Snapshot) {
	s.Variables = new(*s.Variables) // the request's own stays as it is
	author := control.NewInputAuthor(ctx, snap)
	s.Variables.FilesBy = author
	if author == nil {
		return
	}

	config, exists := snap.ConfigByName(cluster.RevisionName(s.stack,
		cmp.Or(s.BasedOn, history.LatestNumber(snap, s.stack))))
	if !exists {
		return
	}

	base := history.ReadRevision(config)
	earlier := variables.FindFilesAuthor(snap, s.stack, base)
	isRereadByAdmin := author.IsAdmin && s.BasedOn != 0 // who has not seen the stored files
	isAcceptance := author.IsAdmin && !earlier.IsAdmin
	if isRereadByAdmin || (s.repeatsSources(base) && !isAcceptance) {
		s.Variables.FilesBy = &earlier
	}
}

// repeatsSources reports whether a submission has the files of a revision, and the options with which they were read.
func (s *submission) repeatsSources(r cluster.Revision) bool {
	if r.Variables == nil || !slices.Equal(s.Files, r.Files) || !slices.Equal(s.Attachments, r.Attachments) {
		return false
	}

	// What follows from the stored variables may differ. Any other field counts, also one that is added later.
	options := func(use cluster.VariableUse) string {
		use.Number, use.Stored, use.Unset, use.EnvFiles, use.FilesBy = 0, nil, nil, nil, nil
		use.Images = nil
		encoded, _ := store.Marshal(use) // it is plain data
		return string(encoded)
	}
	return options(*s.Variables) == options(*r.Variables)
}
