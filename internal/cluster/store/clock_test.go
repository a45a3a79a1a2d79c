package store_test

import (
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
