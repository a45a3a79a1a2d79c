package consensus

import (
	"slices"
	"testing"
	"time"
)

func TestSilence(t *testing.T) {
	const ms = time.Millisecond
	at := func(i int) time.Time { return time.Unix(int64(i), 0) }
	type check struct {
		following   bool
		lastContact int
		elapsed     time.Duration
		expired     bool
	}
	repeat := func(n int, c check) []check { return slices.Repeat([]check{c}, n) }

	cases := map[string][]check{
		"live leader": {{true, 1, 50 * ms, false}, {true, 2, 2 * time.Second, false}, {true, 3, 50 * ms, false}},
		"silence expires once": slices.Concat(
			repeat(21, check{true, 1, 50 * ms, false}),
			repeat(1, check{true, 1, 50 * ms, true}),
			repeat(50, check{true, 1, 50 * ms, false}),
		),
		"contact resets the timer": slices.Concat(
			repeat(20, check{true, 1, 50 * ms, false}),
			repeat(21, check{true, 2, 50 * ms, false}),
			repeat(1, check{true, 2, 50 * ms, true}),
		),
		"local stall": {{true, 1, 50 * ms, false},
			{true, 1, time.Minute, false}, {true, 2, 50 * ms, false}},
		"late checks count in part": append(repeat(7, check{true, 1, 150 * ms, false}), check{true, 1, 300 * ms, true}),
		"leader or candidate":       repeat(60, check{false, 1, 50 * ms, false}),
	}
	for name, checks := range cases {
		t.Run(name, func(t *testing.T) {
			s := silenceTimer{timeout: time.Second, maxStep: maxIntervalsPerCheck * 50 * ms}
			for i, c := range checks {
				if got := s.advance(c.following, at(c.lastContact), c.elapsed); got != c.expired {
					t.Fatalf("check %d, %+v: %v", i, c, got)
				}
			}
		})
	}
}
