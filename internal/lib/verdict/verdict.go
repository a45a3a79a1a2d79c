// Package verdict decides whether canaries are worse than the tasks that they would replace. It is pure.
//
// The edge draws each request's side at random, the canaries' with probability p. If both versions are equally good, a
// bad request is therefore the canaries' with probability p, whatever the traffic does, and even while a database that
// both use is down. If the canaries are four times as bad, it is theirs with probability 4p/d, where d = 1 + 3p.
//
// A score is the logarithm of how much better the second assumption explains the bad requests so far: each of the
// canaries adds ln(4/d), and each of the old tasks subtracts ln d. Under the first assumption, the chance that it ever
// reaches ln 1000 is at most 1 in 1,000, however often one looks (Ville's inequality). There is one score for errors,
// one for slow requests, and one for refusals (4xx).
//
// A visitor who stays on a side was drawn once, so only their first bad request is scored. The others count towards
// the floors.
package verdict

import (
	"fmt"
	"math"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
)

const (
	// worse is the factor by which a score assumes bad canaries to be worse, and odds those that condemn them.
	worse = 4
	odds  = 1000

	// Scanners add refusals to both sides alike, which shrinks the factor between them.
	refusalsWorse = 2
	refusalsOdds  = 10_000
	// refusalMargin is by how much the canaries' share of refusals must exceed that of the old tasks.
	refusalMargin = 0.15

	// The canaries fail only if these shares of their requests were bad. Heavy traffic proves any small difference.
	errorFloor = 0.01
	slowFloor  = 0.05
	// slowRounds is in how many rounds the canaries must have been slow. One pause of a task, as for a garbage
	// collection, delays many requests at once, which the score would take for as many pieces of evidence.
	slowRounds = 3

	// WarmUp is how long a new task may be slow, or not listen yet.
	WarmUp = 30 * time.Second
	// minBaseline is how many of the old tasks' requests it takes to tell their 95th percentile.
	minBaseline = 20
	// minSlowBucket is the bucket from 128 ms.
	minSlowBucket = 8

	// minRequests is how many requests the canaries must have had for a promotion to rest on them.
	minRequests = 30
)

// Round holds what happened in one round of measuring.
type Round struct {
	Canary, Old usage.Drawn
	// Length is how much of the round the trial has covered.
	Length time.Duration
	// Starting means that a canary had run for less than [WarmUp] when the round began.
	Starting bool
	// Obstacle says why the round does not count towards the promotion, or is "". Its requests are still scored.
	Obstacle string
}

// Side sums up the scored requests of the canaries, or of the old tasks.
type Side struct {
	Requests uint64
	Errors   uint64
	// Refusals are those with a 4xx.
	Refusals uint64 `json:",omitempty"`
	// Timed are the requests that were also judged by their latency, and Slow those of them that took too long.
	Timed uint64
	Slow  uint64
}

// Standing is the state of a [Trial], as planners and people see it.
type Standing struct {
	Canary, Old Side
	// SlowAbove is the latency above which a request is slow, or 0 until that is known.
	SlowAbove time.Duration `json:",omitempty"`
	// Failure says how the canaries are worse, or is "". It is final.
	Failure string `json:",omitempty"`

	// Watched is the time that counts towards the promotion, and Stopped the time since a round last counted.
	Watched time.Duration
	Stopped time.Duration `json:",omitempty"`
	// Why says why the latest round did not count, or is "".
	Why string `json:",omitempty"`
	// NoEdge means that no edge draws requests for the service.
	NoEdge bool `json:",omitempty"`
}

// Judged reports whether the canaries had enough requests to say that those speak for them.
func (s Standing) Judged() bool { return s.Canary.Requests >= minRequests }

// Counts describes the errors of both sides.
func (s Standing) Counts() string {
	return fmt.Sprintf("canaries failed %d of %d requests, old tasks %d of %d",
		s.Canary.Errors, s.Canary.Requests, s.Old.Errors, s.Old.Requests)
}

// RefusalCounts describes the refusals of both sides.
func (s Standing) RefusalCounts() string {
	return fmt.Sprintf("canaries answered 4xx to %d of %d requests, old tasks %d of %d",
		s.Canary.Refusals, s.Canary.Requests, s.Old.Refusals, s.Old.Requests)
}

// SlowCounts describes the slow requests of both sides.
func (s Standing) SlowCounts() string {
	return fmt.Sprintf("canaries took over %v for %d of %d requests, old tasks %d of %d",
		s.SlowAbove, s.Canary.Slow, s.Canary.Timed, s.Old.Slow, s.Old.Timed)
}

// Trial holds the sums of all rounds so far. It starts with only its Share set.
type Trial struct {
	// Share is the probability with which the edge draws the canaries.
	Share float64
	Standing

	baseline   usage.Latency // the old tasks' latency, until slowBucket is set
	slowBucket int           // the first bucket that is slow, or 0
	slowRounds int

	errors, refusals evidence
}

// evidence counts the bad requests of each side that are independent of each other.
type evidence struct{ canary, old uint64 }

// After returns the trial after one more round.
func (t Trial) After(r Round) Trial {
	if t.Failure != "" {
		return t
	}

	t.Why = r.Obstacle
	t.addErrors(r)
	slowNow := t.addLatency(r)
	looksSlow := t.condemns(evidence{t.Canary.Slow, t.Old.Slow}, worse, odds) &&
		atLeast(slowFloor, t.Canary.Slow, t.Canary.Timed)

	switch {
	case t.condemns(t.errors, worse, odds) && atLeast(errorFloor, t.Canary.Errors, t.Canary.Requests):
		t.Failure = t.Counts()
	case t.condemns(t.refusals, refusalsWorse, refusalsOdds) && t.refusesFarMore():
		t.Failure = t.RefusalCounts()
	case looksSlow && t.slowRounds >= slowRounds:
		t.Failure = t.SlowCounts()
	case t.Why != "":
	case looksSlow && slowNow:
		t.Why = "the canaries look slow"
	case r.Starting && r.Canary.Unreached > 0:
		t.Why = "the edge cannot reach a canary yet"
	}

	if t.Why == "" {
		t.Watched += r.Length
		t.Stopped = 0
	} else {
		t.Stopped += r.Length
	}
	return t
}

// addErrors adds a round's requests. A canary without a health check runs before it listens, and the edge passes its
// requests to other tasks meanwhile, so those do not count while one is starting.
func (t *Trial) addErrors(r Round) {
	add := func(s *Side, c usage.Drawn) (scored uint64) {
		var excused uint64
		if r.Starting {
			excused = min(c.Unreached, c.Errors, c.Requests)
		}
		s.Requests += c.Requests - excused
		s.Errors += c.Errors - excused + c.RepeatedErrors
		s.Refusals += c.Refusals + c.RepeatedRefusals
		return c.Errors - excused
	}

	t.errors.canary += add(&t.Canary, r.Canary)
	t.errors.old += add(&t.Old, r.Old)
	t.refusals.canary += r.Canary.Refusals
	t.refusals.old += r.Old.Refusals
}

// refusesFarMore reports whether the canaries' share of refusals is far above the old tasks' share of all requests
// that they did not serve. A version that turns their errors into refusals is no worse.
func (t *Trial) refusesFarMore() bool {
	unserved := float64(t.Old.Refusals+t.Old.Errors) / float64(max(t.Old.Requests, 1))
	return atLeast(unserved+refusalMargin, t.Canary.Refusals, t.Canary.Requests)
}

// addLatency adds a round's slow requests, and reports whether the canaries had too many in it. The limit comes from
// rounds that are not scored, since a limit fitted to the scored requests would void the score's guarantee.
func (t *Trial) addLatency(r Round) bool {
	if t.slowBucket == 0 && (r.Starting || t.baseline.Total() < minBaseline) {
		for i, n := range r.Old.Latency {
			t.baseline[i] += n
		}
		return false
	}

	if t.slowBucket == 0 {
		t.slowBucket = min(max(bucketOfP95(t.baseline)+2, minSlowBucket), usage.NumBuckets-1)
		t.SlowAbove = usage.BucketBound(t.slowBucket - 1)
	}
	if r.Starting {
		return false
	}

	slow, timed := sum(r.Canary.Latency[t.slowBucket:]), r.Canary.Latency.Total()
	t.Canary.Slow += slow
	t.Canary.Timed += timed
	t.Old.Slow += sum(r.Old.Latency[t.slowBucket:])
	t.Old.Timed += r.Old.Latency.Total()

	if !atLeast(slowFloor, slow, timed) {
		return false
	}
	t.slowRounds++
	return true
}

// condemns reports whether the score of so many bad requests has reached its limit.
func (t *Trial) condemns(bad evidence, factor, limit float64) bool {
	d := 1 + (factor-1)*t.Share
	return float64(bad.canary)*math.Log(factor/d)-float64(bad.old)*math.Log(d) >= math.Log(limit)
}

func atLeast(share float64, part, whole uint64) bool {
	return part > 0 && float64(part) >= share*float64(whole)
}

func bucketOfP95(latency usage.Latency) int {
	for i := range latency {
		if atLeast(0.95, sum(latency[:i+1]), latency.Total()) {
			return i
		}
	}
	return usage.NumBuckets - 1
}

func sum(counts []uint64) (total uint64) {
	for _, n := range counts {
		total += n
	}
	return total
}
