package zonetest

import (
	"context"
	"slices"
	"sync"

	"shoal.dev/shoal/internal/edge/dnszone"
)

// Memory is a zone that refuses stale changes. The zero value is empty.
type Memory struct {
	mu   sync.Mutex
	sets map[dnszone.Key]dnszone.Set
}

// Read implements [dnszone.Provider].
func (m *Memory) Read(_ context.Context, keys []dnszone.Key) (sets []dnszone.Set, _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, key := range keys {
		sets = append(sets, dnszone.Set{Key: key, TTL: m.sets[key].TTL, Values: slices.Clone(m.sets[key].Values)})
	}

	return sets, nil
}

// Apply implements [dnszone.Provider].
func (m *Memory) Apply(_ context.Context, changes []dnszone.Change) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, c := range changes {
		if !slices.Equal(m.sets[c.Old.Key].Values, c.Old.Values) {
			return dnszone.ErrConflict
		}
	}

	if m.sets == nil {
		m.sets = map[dnszone.Key]dnszone.Set{}
	}
	for _, c := range changes {
		m.sets[c.New.Key] = c.New
	}

	return nil
}
