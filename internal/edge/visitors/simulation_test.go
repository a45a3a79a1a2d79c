package visitors

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/lib/verdict"
)

var runs = flag.Int("visitors.runs", 100, "how many trials to simulate for each cell of the table")

const share = 0.25

// faults holds the shares of a version's requests that go wrong.
type faults struct{ errors, refusals float64 }

// clients is a group of equal clients.
type clients struct {
	count, perSecond int // requests, of all together
	keepSide         bool
	forgeSide        bool
	own              *faults // what they meet at least, on both sides
}

// isRolledBack simulates a trial of 5 min.
func isRolledBack(seed uint64, old, canary faults, groups []clients) bool {
	random, crowd := rand.New(rand.NewPCG(seed, 1)), NewCrowd(seed)
	sides := map[netip.Addr]Side{}
	var counts [Canary + 1]usage.Drawn
	send := func(g clients, client netip.Addr, now time.Time) {
		if g.forgeSide {
			sides[client] = Canary
		}

		choice := crowd.Choose(Request{Client: client, Side: sides[client]}, share, now)
		f := [...]faults{Old: old, Canary: canary}[choice.Side]
		if g.own != nil {
			f = faults{max(f.errors, g.own.errors), max(f.refusals, g.own.refusals)}
		}

		to := &counts[choice.Side]
		to.Requests++
		switch luck := random.Float64(); {
		case luck < f.errors:
			choice.CountError(to)
			return
		case luck < f.errors+f.refusals:
			choice.CountRefusal(to)
		}

		if choice.IsNew && g.keepSide {
			sides[client] = choice.Side
		}
	}

	trial := verdict.Trial{Share: share}
	for second := int64(1); second <= 300 && trial.Failure == ""; second++ {
		for i, g := range groups {
			for range g.perSecond {
				n := random.IntN(g.count)
				send(g, netip.AddrFrom4([4]byte{10, byte(i), byte(n >> 8), byte(n)}), time.Unix(second, 0))
			}
		}

		if second%10 == 0 {
			trial = trial.After(verdict.Round{Canary: counts[Canary], Old: counts[Old], Length: 10 * time.Second})
			clear(counts[:])
		}
	}
	return trial.Failure != ""
}

func TestVerdictsWithVisitors(t *testing.T) {
	usual := faults{errors: 0.01, refusals: 0.02}
	flaky := faults{errors: 0.2, refusals: 0.3}
	one := func(own faults, keepSide, forgeSide bool) []clients {
		return []clients{{1, 10, keepSide, forgeSide, &own}}
	}
	scanning := faults{refusals: 0.95}

	for _, row := range []struct {
		name        string
		old, canary faults
		beside      []clients
		least, most float64 // percent that are rolled back
	}{
		{"equal, without any 4xx", faults{errors: 0.01}, faults{errors: 0.01}, nil, 0, 2},
		{"equal", usual, usual, nil, 0, 2},
		{"equal and flaky", flaky, flaky, nil, 0, 2},
		{"equal, a scanner", usual, usual, one(scanning, false, false), 0, 2},
		{"equal, a scanner with cookies", usual, usual, one(scanning, true, false), 0, 2},
		{"equal, a scanner picks the canary", usual, usual, one(scanning, true, true), 0, 2},
		{"equal, a visitor gets errors", usual, usual, one(faults{errors: 0.1}, true, false), 0, 2},
		{"5 % errors", usual, faults{errors: 0.05}, nil, 0, 100},
		{"20 % errors", usual, faults{errors: 0.2}, nil, 80, 100},
		{"all errors", usual, faults{errors: 1}, nil, 99, 100},
		{"half 404", usual, faults{refusals: 0.5}, nil, 90, 100},
		{"all 404", usual, faults{refusals: 1}, nil, 99, 100},
		{"all 404, a scanner", usual, faults{refusals: 1}, one(scanning, false, false), 95, 100},
	} {
		line := fmt.Sprintf("%-34s", row.name)
		for _, browsers := range []int{0, 1, 10, 300} { // with 0, the clients keep no cookie
			groups := append([]clients{{count: max(browsers, 1), perSecond: 10, keepSide: browsers > 0}}, row.beside...)
			failed := 0
			for seed := range uint64(*runs) {
				if isRolledBack(seed, row.old, row.canary, groups) {
					failed++
				}
			}

			percent := 100 * float64(failed) / float64(*runs)
			line += fmt.Sprintf(" | %6.2f %%", percent)
			if percent < row.least || percent > row.most {
				t.Errorf("%s, %d browsers: %v %% failed, want %v to %v", row.name, browsers, percent, row.least, row.most)
			}
		}
		t.Log(line)
	}
}

func TestALoneVisitorMovesOnlyToTheCanaries(t *testing.T) {
	for seed := range uint64(20) {
		crowd, side := NewCrowd(seed), NoSide
		for second := range int64(300) {
			got := crowd.Choose(Request{Side: side}, share, time.Unix(second, 0)).Side
			if got < side || second > 100 && got != Canary {
				t.Fatalf("seed %d: got side %d after %d in second %d", seed, got, side, second)
			}
			side = got
		}
	}
}
