package swarm

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// fault is a scheduled failure or membership change.
type fault struct {
	at              time.Duration // since the workload started
	kind            string
	host, otherHost int   // indexes into world.hosts
	side            []int // one side of a partition
	duration        time.Duration
	amount          int64 // unit depends on kind; see String
}

func (f fault) String() string {
	s := fmt.Sprintf("%7.2fs %s h%d", f.at.Seconds(), f.kind, f.host+1)
	switch f.kind {
	case cutOneWay, cutBoth, resetConns, swapRoles:
		s += fmt.Sprintf(" h%d", f.otherHost+1)
	case partition:
		var names []string
		for _, i := range f.side {
			names = append(names, fmt.Sprintf("h%d", i+1))
		}

		s = fmt.Sprintf("%7.2fs %s {%s}", f.at.Seconds(), f.kind, strings.Join(names, " "))
	case crashInWrite:
		s += fmt.Sprintf(" at write %d", f.amount)
	case slowNet, slowDisk:
		s += fmt.Sprintf(" by %d ms", f.amount)
	case setClock:
		s += fmt.Sprintf(" by %d s", f.amount)
	case lossyNet:
		s += fmt.Sprintf(" %d%%", f.amount)
	}

	if f.duration > 0 {
		s += fmt.Sprintf(" for %.2fs", f.duration.Seconds())
	}

	return s
}

// Fault kinds. The values appear in traces.
const (
	isolate      = "is cut off"
	dropInbound  = "loses inbound traffic"
	dropOutbound = "loses outbound traffic"
	cutOneWay    = "cannot send to"
	cutBoth      = "is cut off from"
	partition    = "are cut off from the rest:"
	slowNet      = "has a slow network,"
	lossyNet     = "loses segments,"
	resetConns   = "loses its connections to"
	kill         = "is killed"
	losePower    = "loses power"
	crashInWrite = "crashes in a write,"
	restart      = "restarts its daemon"
	slowDisk     = "has a slow disk,"
	fullDisk     = "has a full disk"
	blackout     = "and all other hosts lose power"
	killLeader   = "(the leader) is killed"
	cutLeader    = "(the leader) is cut off"
	promote      = "is promoted"
	demote       = "is demoted"
	swapRoles    = "is demoted in favor of"
	demoteLeader = "(the leader) is demoted"
	drain        = "is drained"
	leave        = "leaves, is removed and joins again"
	crashTask    = "has a container that fails"
	setClock     = "has a skewed clock,"
	jumpClock    = "(the leader) has a clock that is a year ahead"
	stopDaemon   = "has its daemon stopped"
	replace      = "dies for good, is removed at once and replaced"
)

type faultWeight struct {
	kind   string
	weight int
}

// faultWeights holds the relative frequency of each kind.
var faultWeights = []faultWeight{
	{isolate, 6}, {dropInbound, 4}, {dropOutbound, 4}, {cutOneWay, 6}, {cutBoth, 6}, {partition, 8},
	{slowNet, 4}, {lossyNet, 4}, {resetConns, 4},
	{kill, 6}, {losePower, 5}, {crashInWrite, 8}, {restart, 3}, {slowDisk, 3}, {fullDisk, 2}, {blackout, 1},
	{killLeader, 6}, {cutLeader, 8}, {promote, 5}, {demote, 3}, {swapRoles, 3}, {demoteLeader, 4},
	{drain, 2}, {leave, 2}, {crashTask, 3},
}

// schedule describes a run. It depends only on the seed and the run's length.
type schedule struct {
	managers, workers int
	faults            []fault
	// force adds a second phase: the quorum is lost permanently, a survivor runs --force-new-cluster, and more faults
	// follow.
	force bool
}

// randomDuration returns a duration in [lo, hi).
func randomDuration(rng *rand.Rand, lo, hi time.Duration) time.Duration {
	return lo + time.Duration(rng.Int64N(int64(hi-lo)))
}

// newSchedule generates the schedule of a seed.
func newSchedule(seed uint64, length time.Duration) schedule {
	rng := rand.New(rand.NewPCG(seed, 0x5eed))
	s := schedule{managers: 3, workers: 1 + rng.IntN(3), force: rng.IntN(8) == 0}
	if rng.IntN(4) == 0 {
		s.managers = 5
	}

	total := 0
	for _, w := range faultWeights {
		total += w.weight
	}

	hosts := s.managers + s.workers
	// Vary the pace: some runs overlap their faults, others leave time to recover.
	pace := randomDuration(rng, time.Second, 6*time.Second)
	for at := randomDuration(rng, 0, pace); at < length; at += randomDuration(rng, pace/4, 2*pace) {
		f := fault{at: at, host: rng.IntN(hosts), duration: randomDuration(rng, 200*time.Millisecond, 8*time.Second)}
		if rng.IntN(3) > 0 { // faults on managers are more likely to find bugs
			f.host = rng.IntN(s.managers)
		}

		f.otherHost = (f.host + 1 + rng.IntN(hosts-1)) % hosts
		k := rng.IntN(total)
		i := slices.IndexFunc(faultWeights, func(w faultWeight) bool {
			k -= w.weight
			return k < 0
		})
		f.kind = faultWeights[i].kind
		switch f.kind {
		case partition:
			f.side = rng.Perm(hosts)[:1+rng.IntN(hosts-1)]
			slices.Sort(f.side)
		case slowNet, slowDisk:
			f.amount = int64(5 + rng.IntN(600))
		case lossyNet:
			f.amount = int64(5 + rng.IntN(60))
		case crashInWrite:
			f.amount = int64(1 + rng.IntN(40))
		case resetConns, restart, promote, demote, swapRoles, demoteLeader, crashTask:
			f.duration = 0
		}

		s.faults = append(s.faults, f)
	}

	// Clock jumps and replacements use their own generators, so that they do not alter the other faults of known
	// seeds.
	rng = rand.New(rand.NewPCG(seed, 0xc10c))
	for range rng.IntN(5) {
		s.faults = append(s.faults, fault{
			at:     randomDuration(rng, 0, length),
			kind:   setClock,
			host:   rng.IntN(s.managers),
			amount: rng.Int64N(2*maxClockSkew+1) - maxClockSkew,
		})
	}

	rng = rand.New(rand.NewPCG(seed, 0x7ea2))
	for _, kind := range []string{jumpClock, stopDaemon} {
		if rng.IntN(3) == 0 {
			s.faults = append(s.faults, fault{
				at:       randomDuration(rng, 0, length),
				kind:     kind,
				host:     rng.IntN(hosts),
				duration: randomDuration(rng, time.Second, 20*time.Second),
			})
		}
	}

	rng = rand.New(rand.NewPCG(seed, 0xdead))
	for range rng.IntN(3) {
		at := randomDuration(rng, 0, length)
		s.faults = append(s.faults, fault{at: at, kind: replace, host: rng.IntN(s.managers)})
	}

	slices.SortStableFunc(s.faults, func(a, b fault) int { return cmp.Compare(a.at, b.at) })
	return s
}

const year = 365 * 24 * time.Hour

// maxClockSkew is the largest clock error that a swarm tolerates, in seconds.
const maxClockSkew = 600
