package consensus

import (
	"errors"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/store"
)

func TestUnreadableEntryStopsTheMember(t *testing.T) {
	m := startGroup(t, 1, nil)[0]
	before := mustWrite(t, m, "before")
	if _, err := m.Propose(t.Context(), []byte("from a later version")); err != nil {
		t.Fatal(err)
	}

	if _, err := writeTask(t.Context(), m, "after"); err == nil || hasTask(m, "after") || m.store.Index() != before {
		t.Fatalf("went on to entry %d after %d: %v", m.store.Index(), before, err)
	}

	if err := m.raft.Snapshot().Error(); err == nil {
		t.Error("a snapshot replaced the entries that were not applied")
	}

	if err := m.Run(t.Context()); !errors.Is(err, ErrDamaged) {
		t.Errorf("Run returned %v", err)
	}
}

// An entry beyond the decoder's limits would stop every follower.
func TestLeaderRefusesWhatFollowersCannotRead(t *testing.T) {
	m := startGroup(t, 1, nil)[0]
	task := newTask("wide")
	task.Spec.ContainerSpec = &swarm.ContainerSpec{Args: make([]string, 1<<20+1)}
	if _, err := writeRecord(t.Context(), m, task); !errors.Is(err, store.ErrTooLarge) {
		t.Errorf("got %v", err)
	}

	mustWrite(t, m, "after")
}
