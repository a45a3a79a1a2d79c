package sim

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"shoal.dev/shoal/internal/cluster/store"
)

// Audit checks the invariants after every log entry of a swarm that runs elsewhere. It cannot tell which snapshot a
// plan was based on, so it checks only the committed state. It is not safe for concurrent use.
type Audit struct {
	world *world
}

// NewAudit returns an audit of an empty log. It sends trace lines to note and invariant violations to violate.
func NewAudit(note, violate func(string)) *Audit {
	w := &world{
		start:       time.Now(),
		agents:      map[string]*agent{},
		onNote:      note,
		onViolation: violate,
	}
	w.checker = newChecker(w)
	return &Audit{w}
}

// Apply applies and checks the log's next entry.
func (a *Audit) Apply(index uint64, entry []byte) { a.world.checker.apply(index, entry) }

// Rebase restarts the audit from the records of s, after the swarm has begun a new epoch.
func (a *Audit) Rebase(s *store.Store) error {
	var b bytes.Buffer
	if err := s.Snapshot().Persist(&b); err != nil {
		return err
	}

	a.world.checker = newChecker(a.world)
	return a.world.checker.store.Restore(&b)
}

// Snapshot returns the committed records.
func (a *Audit) Snapshot() *store.Snapshot { return a.world.snapshot() }

// Index returns the index of the last applied entry.
func (a *Audit) Index() uint64 { return a.world.checker.store.Index() }

// LastChange is like [Audit.Index], but leaves out the entries that only change alerts. Those fire and clear minutes
// after their cause.
func (a *Audit) LastChange() uint64 { return a.world.checker.lastChange }

// Compare returns an error that describes the first difference between a replica and the committed records.
func (a *Audit) Compare(s *store.Snapshot) error {
	reference := a.world.snapshot()
	if s.Index() < reference.Index() {
		return fmt.Errorf("it has entry %d of %d", s.Index(), reference.Index())
	}

	var want, got recordCollector
	if err := errors.Join(reference.Persist(&want), s.Persist(&got)); err != nil {
		return err
	}

	for i := 1; i < max(len(want), len(got)); i++ { // the first is the header
		var committed, has string
		if i < len(want) {
			committed = want[i]
		}

		if i < len(got) {
			has = got[i]
		}

		if committed != has {
			return fmt.Errorf("it has %.300q where %.300q was committed", has, committed)
		}
	}

	return nil
}

// recordCollector collects the output of [store.Snapshot.Persist], one string per record.
type recordCollector []string

func (r *recordCollector) Write(p []byte) (int, error) {
	*r = append(*r, string(p))
	return len(p), nil
}
