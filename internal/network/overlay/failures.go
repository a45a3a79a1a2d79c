package overlay

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"shoal.dev/shoal/internal/network"
)

// failureKey names an object that can fail without affecting the others.
type failureKey struct {
	overlay string // ID of the overlay network concerned, if any
	object  string // ID of a container or local network; "" for the overlay network itself
}

// failure holds the last error of an object.
type failure struct {
	err     error
	retried bool // since the last call of beginPass
}

// failureSet holds the networks and containers that are not as desired. They fail no Apply, since every task of the
// node would wait for them. It is safe for concurrent use.
type failureSet struct {
	log *slog.Logger

	mu    sync.Mutex
	byKey map[failureKey]failure
}

// attempt calls ensure and keeps its error, prefixed with "cannot " and action, until an attempt succeeds. It logs an
// error when it changes. Only a successful attempt's changes reach record, because the others repair nothing.
func (s *failureSet) attempt(key failureKey, action string, record recordFunc, ensure func(recordFunc) error) {
	var changes []string
	err := ensure(func(format string, args ...any) { changes = append(changes, fmt.Sprintf(format, args...)) })
	s.update(key, action, err)
	if err != nil {
		return
	}

	for _, change := range changes {
		record("%s", change)
	}
}

// update stores the outcome of an attempt, and logs an error that differs from the last one.
func (s *failureSet) update(key failureKey, action string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err == nil {
		delete(s.byKey, key)
		return
	}

	err = fmt.Errorf("cannot %s: %w", action, err)
	if last, ok := s.byKey[key]; !ok || last.err.Error() != err.Error() {
		s.log.Error("part of the network is not as desired", "error", err)
	}

	s.byKey[key] = failure{err: err, retried: true}
}

// overlayErr returns why an overlay network is not as desired, or nil.
func (s *failureSet) overlayErr(id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byKey[failureKey{overlay: id}].err
}

// OverlayErr returns why the overlay network with an ID is not as desired, or nil.
func (k *Kernel) OverlayErr(id string) error { return k.sandboxes.failures.overlayErr(id) }

// beginPass marks the start of a full reconcile, which retries every object that still exists.
func (s *failureSet) beginPass() {
	s.mu.Lock()
	defer s.mu.Unlock()

	for key, f := range s.byKey {
		s.byKey[key] = failure{err: f.err}
	}
}

// dropObsolete forgets the failures that a completed reconcile has not retried.
func (s *failureSet) dropObsolete() {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.byKey, func(_ failureKey, f failure) bool { return !f.retried })
}

// findings returns the failures in a stable order.
func (s *failureSet) findings() (found []network.Finding) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for key, f := range s.byKey {
		found = append(found, network.Finding{Network: key.overlay, What: f.err.Error()})
	}

	slices.SortFunc(found, func(a, b network.Finding) int {
		return cmp.Or(cmp.Compare(a.Network, b.Network), cmp.Compare(a.What, b.What))
	})
	return found
}

// attempt is [failureSet.attempt] for code that calls recordChange. The caller must hold k.mu.
func (k *Kernel) attempt(key failureKey, action string, ensure func() error) {
	before := len(k.changes)
	err := ensure()
	k.sandboxes.failures.update(key, action, err)
	if err != nil {
		k.changes = k.changes[:before]
	}
}
