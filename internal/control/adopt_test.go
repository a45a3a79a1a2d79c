package control_test

import (
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// Otherwise another replica takes the adopted data, and the first starts empty.
func TestAnAdoptedVolumeKeepsItsSlots(t *testing.T) {
	c, s := newVolumeControl(t)
	user := cluster.VolumeUser{Service: "web", Slot: 1, At: time.Now()}
	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		again := &cluster.Node{Level: cluster.Level}
		again.ID, again.Description.Hostname = "again", "dead"
		tx.Write(store.Create(again))

		lost := &cluster.Volume{ID: "v4", Name: "files", Home: "dead", Users: []cluster.VolumeUser{user}}
		tx.Write(store.Create(lost))
		return nil
	})
	if err == nil {
		_, err = c.AdoptVolume(t.Context(), cluster.VolumeRequest{Volume: "files", Node: "again"})
	}
	if err != nil {
		t.Fatal(err)
	}

	v, _ := s.Snapshot().VolumeAt("again", "files")
	if len(v.Users) != 1 || v.Users[0].Slot != 1 || !v.Users[0].At.Before(user.At) {
		t.Errorf("got the users %+v, want %+v but earlier, so that the slot waits for volume forget", v.Users, user)
	}
}

func TestAdoptingForSlots(t *testing.T) {
	c, s := newVolumeControl(t)
	req := cluster.VolumeRequest{Volume: "files", Node: "dead"}
	for _, slot := range []string{"db", "db.0", ".1", "db.-1", "db.99999999999"} {
		req.Slots = []string{slot}
		if _, err := c.AdoptVolume(t.Context(), req); !errdefs.IsInvalidArgument(err) {
			t.Errorf("slot %q: got %v, want an invalid argument", slot, err)
		}
	}

	req.Slots = []string{"shop.db.2", "shop.db.2"}
	if _, err := c.AdoptVolume(t.Context(), req); err != nil {
		t.Fatal(err)
	}

	v, _ := s.Snapshot().VolumeAt("dead", "files")
	if len(v.Users) != 1 || v.Users[0].Service != "shop.db" || v.Users[0].Slot != 2 || v.Users[0].At.IsZero() {
		t.Errorf("got the users %+v, want slot 2 of shop.db, with a time", v.Users)
	}
}

func TestAdoptingReplacesALostVolume(t *testing.T) {
	c, s := newVolumeControl(t)
	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(&cluster.Volume{ID: "v4", Name: "files", Home: "dead", Epoch: 1}))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	id, err := c.AdoptVolume(t.Context(), cluster.VolumeRequest{Volume: "files", Node: "c"})
	v, _ := s.Snapshot().VolumeAt("dead", "files")
	if m := v.Moving; err != nil || m == nil || m.ID != id || m.To != "c" || m.Source != cluster.SourceTarget {
		t.Errorf("got %v and the move %+v, want move %q to take the files on c", err, m, id)
	}

	// Its replica is all that is left of db, so only `volume forget`, which asks, gives that up.
	if id, err := c.AdoptVolume(t.Context(), cluster.VolumeRequest{Volume: "db", Node: "c"}); id != "" || err != nil {
		t.Errorf("got the move %q and %v for a volume with a replica, want neither", id, err)
	}
}
