package store_test

import (
	"context"

	"shoal.dev/shoal/internal/store"
)

// recordingProposer records the entry instead of committing it.
type recordingProposer struct{ entry []byte }

func (p *recordingProposer) Propose(_ context.Context, entry []byte) (*store.Result, error) {
	p.entry = entry
	return &store.Result{}, nil
}
