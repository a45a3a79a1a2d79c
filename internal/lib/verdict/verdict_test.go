package verdict

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
)

func failing(errors, requests uint64) usage.Drawn {
	return usage.Drawn{Requests: requests, Errors: errors}
}

func taking(d time.Duration, requests uint64) usage.Drawn {
	drawn := usage.Drawn{Requests: requests}
	drawn.Latency[usage.BucketOf(d)] = requests
	return drawn
}

func TestAfter(t *testing.T) {
	const ms = time.Millisecond
	refused := usage.Drawn{Requests: 50, Errors: 50, Unreached: 50}
	first := Round{Old: taking(10*ms, 150), Canary: taking(10*ms, 50), Starting: true}
	slow := Round{Old: taking(10*ms, 150), Canary: taking(200*ms, 50)}
	fine := Round{Old: taking(10*ms, 150), Canary: taking(10*ms, 50)}
	stopped := Round{Obstacle: "no edge reports"}

	for name, c := range map[string]struct {
		rounds           []Round
		failure, why     string
		watched, stopped int // rounds
	}{
		"eight errors": {rounds: []Round{{Canary: failing(8, 41), Old: failing(0, 130)}}, watched: 1},
		"nine errors, which are final": {
			rounds:  []Round{{Canary: failing(9, 41), Old: failing(0, 130)}, {Old: failing(130, 130)}},
			failure: "canaries failed 9 of 41 requests, old tasks 0 of 130",
			watched: 1,
		},
		"below the floor": {rounds: []Round{{Canary: failing(99, 10_000), Old: failing(0, 30_000)}}, watched: 1},
		"both fail":       {rounds: []Round{{Canary: failing(50, 50), Old: failing(150, 150)}}, watched: 1},

		"does not listen yet": {
			rounds:  []Round{{Canary: refused, Starting: true}},
			why:     "the edge cannot reach a canary yet",
			stopped: 1,
		},
		"listens late": {rounds: []Round{{Canary: refused, Starting: true}, fine}, watched: 1},
		"never listens": {
			rounds:  []Round{{Canary: refused, Starting: true}, {Canary: refused}},
			failure: "canaries failed 50 of 50 requests, old tasks 0 of 0",
			watched: 1,
		},

		"slow twice": {rounds: []Round{first, slow, slow}, why: "the canaries look slow", watched: 1,
			stopped: 2},
		"slow, then not":    {rounds: []Round{first, slow, slow, fine}, watched: 2},
		"slow and no limit": {rounds: []Round{{Canary: slow.Canary}, {Canary: slow.Canary}}, watched: 2},
		"slow as the others": {rounds: []Round{{Old: taking(100*ms, 150), Starting: true}, slow, slow, slow},
			watched: 4},
		"slow three times": {
			rounds:  []Round{first, slow, slow, slow},
			failure: "canaries took over 128ms for 150 of 150 requests, old tasks 0 of 450",
			watched: 2,
		},

		"stopped anew": {rounds: []Round{stopped, fine, stopped, stopped}, why: "no edge reports", watched: 1,
			stopped: 2},
	} {
		trial := Trial{Share: 0.25}
		for _, r := range c.rounds {
			r.Length = 1
			trial = trial.After(r)
		}

		got := trial.Standing
		if got.Failure != c.failure || got.Why != c.why || int(got.Watched) != c.watched ||
			int(got.Stopped) != c.stopped {
			t.Errorf("%s: got %+v, want %q, %q, %d and %d", name, got, c.failure, c.why, c.watched, c.stopped)
		}
	}
}
