package verdict

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
)

var runs = flag.Int("verdict.runs", 400, "how many trials to simulate for each cell of the tables")

const (
	roundLength = 10 * time.Second
	trialLength = 5 * time.Minute
	share       = 0.25
)

// version describes how the tasks of one side behave in a round.
type version struct {
	errors float64
	// median is that of a log-normal latency, whose 95th percentile is 2.7 times as long.
	median time.Duration
	// delayed is the share of requests that take a second.
	delayed float64
}

// scenario returns both sides' behavior in the round that begins at the given time.
type scenario func(rng *rand.Rand, at time.Duration) (old, canary version)

func steady(old, canary version) scenario {
	return func(*rand.Rand, time.Duration) (version, version) { return old, canary }
}

// poisson draws how many events happen where mean are expected.
func poisson(rng *rand.Rand, mean float64) (n uint64) {
	if mean > 50 {
		return uint64(max(math.Round(mean+math.Sqrt(mean)*rng.NormFloat64()), 0))
	}
	for at := rng.ExpFloat64(); at < mean; at += rng.ExpFloat64() {
		n++
	}
	return n
}

// draw returns the counts of a side that expects so many requests. Independent draws split a Poisson stream into
// independent ones, so each counter is drawn by itself.
func (v version) draw(rng *rand.Rand, requests float64) (c usage.Drawn) {
	if v.median == 0 {
		c.Errors = poisson(rng, requests*v.errors)
		c.Requests = c.Errors + poisson(rng, requests*(1-v.errors))
		return c
	}

	const sigma, oneSecond = 0.6, 10
	below := 0.0
	for i := range c.Latency {
		upTo := math.Erfc(-math.Log(float64(usage.BucketBound(i))/float64(v.median))/sigma/math.Sqrt2) / 2
		c.Latency[i] = poisson(rng, requests*(1-v.delayed)*(upTo-below))
		below = upTo
	}

	c.Latency[oneSecond] += poisson(rng, requests*v.delayed)
	c.Requests = c.Latency.Total()
	return c
}

// simulate returns the share of trials that failed, and the median time that those took.
func simulate(s scenario, perSecond float64) (failed float64, median time.Duration) {
	rng := rand.New(rand.NewPCG(1, 2))
	requests := perSecond * roundLength.Seconds()

	var times []time.Duration
	for range *runs {
		trial := Trial{Share: share}
		for at := time.Duration(0); trial.Watched < trialLength; at += roundLength {
			old, canary := s(rng, at)
			trial = trial.After(Round{
				Canary:   canary.draw(rng, requests*share),
				Old:      old.draw(rng, requests*(1-share)),
				Length:   roundLength,
				Starting: at < WarmUp,
			})
			if trial.Failure != "" {
				times = append(times, at+roundLength)
				break
			}
		}
	}

	if len(times) == 0 {
		return 0, 0
	}
	slices.Sort(times)
	return float64(len(times)) / float64(*runs), times[len(times)/2]
}

// cell is the percentage of trials that fail and, unless it is 0, their median time in seconds.
type cell struct{ percent, seconds float64 }

type row struct {
	name     string
	scenario scenario
	want     []cell
}

func checkTable(t *testing.T, rates []float64, rows []row) {
	for _, r := range rows {
		line := fmt.Sprintf("%-32s", r.name)
		for i, want := range r.want {
			failed, median := simulate(r.scenario, rates[i])
			line += fmt.Sprintf(" | %7.3f %% %4.0f s", 100*failed, median.Seconds())

			// Four standard errors, and what rounding the table has lost.
			p := min(max(want.percent/100, 0.0005), 0.995)
			tolerance := 4*math.Sqrt(p*(1-p)/float64(*runs)) + min(p/10, 0.005)
			late := want.seconds != 0 && math.Abs(median.Seconds()-want.seconds) > roundLength.Seconds()
			if math.Abs(failed-want.percent/100) > tolerance || late {
				t.Errorf("%s at %v/s: %.2f %% failed after %v, want %v", r.name, rates[i], 100*failed, median, want)
			}
		}
		t.Log(line)
	}
}

func TestErrorsAreFoundAsTheGuideSays(t *testing.T) {
	to := func(errors float64) scenario { return steady(version{errors: 0.01}, version{errors: errors}) }
	outage := func(_ *rand.Rand, at time.Duration) (version, version) {
		v := version{errors: 0.01}
		if at >= time.Minute && at < 90*time.Second {
			v.errors = 0.5
		}
		return v, v
	}
	down := version{errors: 1}

	checkTable(t, []float64{0.2, 1, 10, 200}, []row{
		{"equal", to(0.01), []cell{{}, {}, {0.04, 0}, {}}},
		{"equal, both at 50 % for 30 s", outage, []cell{{}, {0.01, 0}, {0.02, 0}, {}}},
		{"equal, both down", steady(down, down), []cell{{}, {}, {}, {}}},
		{"1 % to 2 %", to(0.02), []cell{{}, {}, {7, 0}, {58, 0}}},
		{"1 % to 5 %", to(0.05), []cell{{}, {0.6, 0}, {99, 120}, {100, 10}}},
		{"1 % to 20 %", to(0.2), []cell{{0.2, 0}, {91, 190}, {100, 20}, {100, 10}}},
		{"1 % to 100 %", to(1), []cell{{95, 180}, {100, 40}, {100, 10}, {100, 10}}},
	})
}

func TestSlownessIsFoundAsTheGuideSays(t *testing.T) {
	const ms = time.Millisecond
	usual, heavy := version{median: 20 * ms, delayed: 0.01}, version{median: 200 * ms}
	to := func(median time.Duration, delayed float64) scenario {
		return steady(usual, version{median: median, delayed: delayed})
	}
	congested := func(_ *rand.Rand, at time.Duration) (version, version) {
		v := usual
		if at >= time.Minute && at < 2*time.Minute {
			v.median = time.Second
		}
		return v, v
	}
	cold := func(_ *rand.Rand, at time.Duration) (version, version) {
		if at < WarmUp {
			return usual, version{median: time.Second}
		}
		return usual, usual
	}
	// Each of one canary and three old tasks stands still for a second, about once in 200 s.
	pausing := func(rng *rand.Rand, _ time.Duration) (old, canary version) {
		old, canary = usual, usual
		canary.delayed += 0.1 * float64(poisson(rng, 0.05))
		old.delayed += 0.1 / 3 * float64(poisson(rng, 3*0.05))
		return old, canary
	}

	checkTable(t, []float64{1, 10, 200}, []row{
		{"equal", steady(usual, usual), []cell{{}, {}, {}}},
		{"equal, both slow for 1 min", congested, []cell{{}, {}, {}}},
		{"equal, but slow at the start", cold, []cell{{}, {}, {}}},
		{"equal, with pauses", pausing, []cell{{}, {0.5, 0}, {0.4, 0}}},
		{"20 ms to 40 ms", to(40*ms, 0.01), []cell{{}, {15, 0}, {}}},
		{"20 ms to 100 ms", to(100*ms, 0.01), []cell{{78, 150}, {100, 60}, {100, 60}}},
		{"20 ms to 500 ms", to(500*ms, 0.01), []cell{{97, 80}, {100, 60}, {100, 60}}},
		{"1 % to 10 % take 1 s", to(20*ms, 0.1), []cell{{12, 0}, {100, 80}, {100, 60}}},
		{"200 ms to 400 ms", steady(heavy, version{median: 400 * ms}), []cell{{1, 0}, {29, 0}, {0.5, 0}}},
		{"200 ms to 1 s", steady(heavy, version{median: time.Second}), []cell{{73, 120}, {100, 60}, {100, 60}}},
	})
}
