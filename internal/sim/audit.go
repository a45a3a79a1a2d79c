package sim

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"shoal.dev/shoal/internal/store"
)

// Audit checks the log of a swarm that somebody else drives: after every entry, what must never happen. It does not
// know on which entry a plan was made, so it judges no plan, only what was committed. It is not safe for concurrent use.
type Audit struct {
	world *world
}

// NewAudit returns an auditor of an empty log. note is told what happens, violate what must not.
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

// Apply takes the log's next entry.
func (a *Audit) Apply(index uint64, entry []byte) { a.world.checker.apply(index, entry) }

// Rebase begins again with what is in another store: the history was cut there.
func (a *Audit) Rebase(s *store.Store) error {
	var b bytes.Buffer
	if err := s.Snapshot().Persist(&b); err != nil {
		return err
	}
	a.world.checker = newChecker(a.world)
	return a.world.checker.store.Restore(&b)
}

// Snapshot is what was committed.
func (a *Audit) Snapshot() *store.Snapshot { return a.world.snapshot() }

// Index is that of the last entry.
func (a *Audit) Index() uint64 { return a.world.checker.store.Index() }

// Compare says how a replica that should have all that the auditor has differs from it.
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

// recordCollector is what a snapshot writes, one string a record.
type recordCollector []string

func (r *recordCollector) Write(p []byte) (int, error) {
	*r = append(*r, string(p))
	return len(p), nil
}
