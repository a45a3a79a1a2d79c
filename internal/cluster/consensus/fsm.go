package consensus

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// fsm adapts the store to [raft.FSM]. Raft calls it from one goroutine.
type fsm struct{ store *store.Store }

// Apply applies a command; it returns a *store.Result.
func (f *fsm) Apply(l *raft.Log) any { return f.store.Apply(l.Index, l.Data) }

// ApplyBatch applies a batch of committed entries. Entries other than commands are membership changes.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	out := make([]any, len(logs))
	var entries []store.Entry
	for _, l := range logs {
		if l.Type == raft.LogCommand {
			entries = append(entries, store.Entry{Index: l.Index, Data: l.Data})
		}
	}

	var results []*store.Result
	if len(entries) > 0 {
		results = f.store.ApplyAll(entries)
	}

	for i, l := range logs {
		if l.Type == raft.LogCommand {
			out[i], results = results[0], results[1:]
		} else {
			f.store.Advance(l.Index)
		}
	}

	return out
}

// StoreConfiguration advances the store's index past a membership change.
func (f *fsm) StoreConfiguration(index uint64, _ raft.Configuration) { f.store.Advance(index) }

// Snapshot captures the records, which is cheap because they are immutable. It fails if the swarm's level is
// newer than this version of Shoal, since the snapshot would drop the fields that this version does not know.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if err := f.store.Err(); err != nil { // Raft would discard the entries that were not applied
		return nil, err
	}

	snap := f.store.Snapshot()
	if s := snap.Swarm(); s != nil && s.NeedsNewerVersion() {
		return nil, fmt.Errorf("the cluster state needs level %d, but this version of Shoal supports level %d",
			s.Level, cluster.Level)
	}
	return fsmSnapshot{snap}, nil
}

// Restore replaces the store's contents.
func (f *fsm) Restore(r io.ReadCloser) error {
	return errors.Join(f.store.Restore(r), r.Close())
}

type fsmSnapshot struct{ records *store.Snapshot }

// Persist writes the records to the sink.
func (s fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	if err := s.records.Persist(sink); err != nil {
		return errors.Join(fmt.Errorf("writing snapshot %s: %w", sink.ID(), err), sink.Cancel())
	}
	return sink.Close()
}

// Release does nothing.
func (s fsmSnapshot) Release() {}
