package manager

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestHealthNamesTroubleBeyondTheManagers(t *testing.T) {
	s := store.New()
	store.NewLocal(s)
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
		for _, availability := range []swarm.NodeAvailability{"active", "pause", "drain"} {
			n := &cluster.Node{}
			n.ID, n.Spec.Availability, n.Status.State = string(availability), availability, swarm.NodeStateDown
			tx.Write(store.Create(n))
		}

		pending, firing := &cluster.Alert{}, &cluster.Alert{}
		pending.ID, firing.ID, firing.FiredAt = "pending", "firing", time.Now()
		tx.Write(store.Create(pending))
		tx.Write(store.Create(firing))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	want := []string{"2 workers down; see: shoal node ls", "1 alert firing; see: shoal alert ls"}
	if got := troubleBeyondManagers(s.Snapshot(), time.Now()); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
