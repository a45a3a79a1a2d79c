package store_test

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// After a write with a clock that is ten minutes fast, scheduled jobs must not run ten minutes early forever.
func TestSwarmTimeComesBackToTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := store.New()
		store.NewLocal(s)
		ahead := 10 * time.Minute
		s.SetClock(func() time.Time { return time.Now().Add(ahead) })
		write := func(id string) {
			t.Helper()
			if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
				tx.Write(store.Create(&cluster.Claim{ID: id}))
				return nil
			}); err != nil {
				t.Fatal(err)
			}
		}

		write("first")
		ahead = 0
		last := s.Now()
		if d := time.Until(last); d != 10*time.Minute {
			t.Fatalf("swarm time is %v ahead", d)
		}

		for i := range 101 {
			time.Sleep(time.Minute)
			if i%10 == 0 {
				write(time.Now().String())
			}

			now := s.Now()
			if d := now.Sub(last); d < 54*time.Second {
				t.Fatalf("after %d minutes, a minute has %v", i+1, d)
			}

			last = now
		}

		if d := time.Until(last); d != 0 {
			t.Errorf("swarm time is still %v ahead", d)
		}
	})
}

const year = 365 * 24 * time.Hour

func createClaim(t *testing.T, s *store.Store, id string) {
	t.Helper()
	time.Sleep(time.Second)
	if _, _, err := s.Propose(t.Context(), []store.Group{{
		Changes: []store.Change{store.Create(&cluster.Claim{ID: id})},
	}}); err != nil {
		t.Fatal(err)
	}
}

func TestALongLeadIsDropped(t *testing.T) {
	for _, lead := range []time.Duration{11 * time.Minute, 8 * time.Hour, year} {
		for _, restarts := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				s := store.New()
				store.NewLocal(s)
				createClaim(t, s, "a")
				s.SetClock(func() time.Time { return time.Now().Add(lead) })
				createClaim(t, s, "b")
				createClaim(t, s, "c")
				if got := s.LastClockJump().By; got != lead {
					t.Errorf("got a jump by %v, want %v", got, lead)
				}

				s.SetClock(nil)
				if restarts {
					s = restoredCopy(t, s)
				}
				if got := time.Until(s.Now()); got != 0 {
					t.Errorf("lead of %v: swarm time is %v ahead after the correction", lead, got)
				}

				createClaim(t, s, "d")
				if got := s.LastClockJump().By; got > -store.MaxLead {
					t.Errorf("lead of %v: got a jump by %v, want one back", lead, got)
				}

				var previous time.Time
				for c := range store.List[*cluster.Claim](restoredCopy(t, s).Snapshot()) {
					if !c.CreatedAt.After(previous) || c.UpdatedAt.After(time.Now()) {
						t.Errorf("lead of %v: got %+v for %s, want dates between %v and now", lead, c.Meta, c.ID, previous)
					}
					previous = c.CreatedAt
				}
			})
		}
	}
}

func restoredCopy(t *testing.T, s *store.Store) *store.Store {
	t.Helper()
	var saved bytes.Buffer
	restored := store.New()
	if err := errors.Join(s.Snapshot().Persist(&saved), restored.Restore(&saved)); err != nil {
		t.Fatal(err)
	}

	store.NewLocal(restored)
	return restored
}

func TestAClockFromBeforeTheSwarmIsNotFollowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := store.New()
		store.NewLocal(s)
		if _, _, err := s.Propose(t.Context(), []store.Group{{
			Changes: []store.Change{store.Create(&cluster.Swarm{})},
		}}); err != nil {
			t.Fatal(err)
		}

		s.SetClock(func() time.Time { return time.Unix(0, 0) })
		if got := s.Now(); !got.Equal(time.Now()) {
			t.Errorf("got swarm time %v, want %v", got, time.Now())
		}
	})
}
