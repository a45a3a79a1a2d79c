package consensus

import (
	"slices"
	"testing"
	"time"
)

func TestSilence(t *testing.T) {
	const ms = time.Millisecond
	for _, tc := range []struct {
		name        string
		leading     bool
		silentFrom  time.Duration // until then, the leader is heard every 150 ms
		firstIsLate time.Duration
		expiries    []time.Duration
		maxChecks   int // in ten seconds
	}{
		{name: "live leader", silentFrom: time.Hour, maxChecks: 25},
		{name: "silence expires once", expiries: []time.Duration{1050 * ms}, maxChecks: 200},
		{name: "contact resets the timer", silentFrom: 3000 * ms, expiries: []time.Duration{4050 * ms}, maxChecks: 200},
		{name: "a local stall counts in part", firstIsLate: 5000 * ms, expiries: []time.Duration{5950 * ms}, maxChecks: 200},
		{name: "leader or candidate", leading: true, maxChecks: 20},
	} {
		t.Run(tc.name, func(t *testing.T) {
			start := time.Unix(0, 0)
			s := silenceTimer{timeout: time.Second}
			var expiries []time.Duration
			checks := 0
			for now := s.untilNextCheck() + tc.firstIsLate; now < 10*time.Second; now += s.untilNextCheck() {
				checks++
				if s.advance(!tc.leading, start.Add(min(now, tc.silentFrom).Truncate(150*ms)), start.Add(now)) {
					expiries = append(expiries, now)
				}
			}

			if !slices.Equal(expiries, tc.expiries) || checks > tc.maxChecks {
				t.Errorf("expired at %v in %d checks, want %v in at most %d", expiries, checks, tc.expiries, tc.maxChecks)
			}
		})
	}
}
