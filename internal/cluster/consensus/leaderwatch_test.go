package consensus

import (
	"slices"
	"testing"
	"time"
)

func TestSilence(t *testing.T) {
	const ms = time.Millisecond
	for name, test := range map[string]struct {
		leaderDies, stallAt, stall time.Duration
		want                       []time.Duration // when the timer expires
		maxChecks                  int
	}{
		"live leader":         {leaderDies: time.Hour, maxChecks: 11},
		"dead leader":         {leaderDies: 1000 * ms, want: []time.Duration{2050 * ms}, maxChecks: 100},
		"dead before a check": {leaderDies: 1400 * ms, want: []time.Duration{2450 * ms}, maxChecks: 100},
		"local stall":         {leaderDies: time.Hour, stallAt: 1000 * ms, stall: 3000 * ms, maxChecks: 11},
		"stall counts in part": {
			leaderDies: 1000 * ms, stallAt: 1600 * ms, stall: 300 * ms,
			want: []time.Duration{2250 * ms}, maxChecks: 100,
		},
	} {
		s := newSilenceTimer(time.Second)
		var got []time.Duration
		var now time.Duration
		checks := 0
		for ; now < 5*time.Second; checks++ {
			elapsed := s.pause
			heard := min(now+elapsed, test.leaderDies).Truncate(200 * ms)
			if now < test.stallAt && now+elapsed >= test.stallAt { // heartbeats wait unread meanwhile
				elapsed += test.stall
			}

			now += elapsed
			if s.advance(time.Time{}.Add(heard), now-heard, elapsed) {
				got = append(got, now)
			}
		}

		if !slices.Equal(got, test.want) || checks > test.maxChecks {
			t.Errorf("%s: expired at %v, want %v; %d checks", name, got, test.want, checks)
		}
	}
}
