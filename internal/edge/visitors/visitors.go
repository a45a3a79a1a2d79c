// Package visitors decides which side of a trial of canaries gets a request, and how the request counts. It does no
// I/O.
//
// A request that names no side is drawn, and is evidence for package verdict by itself. A visitor, who names the side
// that they were given, stays there. Their requests are not independent, so only one error, one refusal and one latency
// of each address are evidence. That also bounds what somebody gains by naming a side of their own choice.
//
// Few visitors would then prove nothing, so there are two exceptions. While the canaries get no requests, visitors of
// the old tasks are drawn again. And when many of an address's requests go wrong, its next ones are drawn one by one.
package visitors

import (
	"math/bits"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
)

const (
	// maxAddresses bounds a trial's memory, at about 1 MB. Further visitors stay on their side, and are no evidence.
	maxAddresses = 16384

	// After so many errors or refusals among an address's last 16 requests, its next probeLength are drawn.
	troubleErrors   = 3
	troubleRefusals = 8
	probeLength     = 100

	// From starvingTime on, the canaries starve if they have served fewer than fedRequests, and under a quarter of their
	// share, which must come to starvingRequests.
	fedRequests      = 30
	starvingTime     = 10 * time.Second
	starvingRequests = 5

	// timingChance picks the request by which a visitor's latency counts, so that it is not always their second.
	timingChance = 0.25
)

// Side is one of the two versions of a trial.
type Side int

// The sides.
const (
	NoSide Side = iota
	Old
	Canary
)

// Request is what the choice of a side depends on.
type Request struct {
	Client netip.Addr
	// Side is the one that the client has been given before.
	Side Side
	// IsAsset means that it asks for a file that a page names, and that only the page's version may have.
	IsAsset bool
}

// Crowd holds the visitors of one trial at one edge. It is safe for concurrent use.
type Crowd struct {
	mu        sync.Mutex
	random    *rand.Rand
	addresses map[netip.Addr]*history

	beganAt time.Time // the first request
	// served counts the requests of each side, less the refused ones: a scanner feeds no canary.
	served [Canary + 1]atomic.Int64
}

// history is what has happened to the visitors of one address.
type history struct {
	errors, refusals mishaps
	isTimed          bool
	probes           uint8 // how many requests are still to be drawn
}

type mishaps struct {
	recent   uint16 // a bit for each of the last requests
	isScored bool
}

// NewCrowd returns the visitors of a trial that begins.
func NewCrowd(seed uint64) *Crowd {
	return &Crowd{random: rand.New(rand.NewPCG(seed, 0)), addresses: map[netip.Addr]*history{}}
}

// Choice is the side for one request.
type Choice struct {
	Side Side
	// IsNew means that the client should name Side from now on, unless the request ends in an error.
	IsNew bool
	// IsTimed means that the request's latency is evidence.
	IsTimed bool

	crowd   *Crowd
	visitor *history // nil if the side was drawn
	isAsset bool
}

// Choose returns the side for a request. share is the canaries' probability.
func (c *Crowd) Choose(r Request, share float64, now time.Time) Choice {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.beganAt.IsZero() {
		c.beganAt = now
	}

	choice := Choice{
		Side:    Old,
		IsTimed: true,
		crowd:   c,
		isAsset: r.IsAsset,
	}
	if c.random.Float64() < share {
		choice.Side = Canary
	}

	if r.Side == NoSide || r.Side == Old && !r.IsAsset && c.isStarving(share, now) {
		choice.IsNew = !r.IsAsset // shared caches keep no response with a cookie
	} else if h := c.findHistory(r.Client); !h.advance() {
		choice.Side, choice.visitor = r.Side, h
		choice.IsTimed = !h.isTimed && c.random.Float64() < timingChance
		h.isTimed = h.isTimed || choice.IsTimed
	}

	c.served[choice.Side].Add(1)
	return choice
}

func (c *Crowd) isStarving(share float64, now time.Time) bool {
	got, due := float64(c.served[Canary].Load()), float64(c.served[Old].Load())*share
	return got < min(fedRequests, due/4) && due >= starvingRequests && now.Sub(c.beganAt) >= starvingTime
}

func (c *Crowd) findHistory(client netip.Addr) *history {
	if client.Is6() { // a host can choose any address of its network
		client = netip.PrefixFrom(client, 64).Masked().Addr()
	}

	switch {
	case c.addresses[client] != nil:
	case len(c.addresses) >= maxAddresses:
		return &history{errors: mishaps{isScored: true}, refusals: mishaps{isScored: true}, isTimed: true}
	default:
		c.addresses[client] = &history{}
	}
	return c.addresses[client]
}

// advance begins another request, and reports whether it must be drawn.
func (h *history) advance() (isProbe bool) {
	if bits.OnesCount16(h.errors.recent) >= troubleErrors || bits.OnesCount16(h.refusals.recent) >= troubleRefusals {
		h.errors.recent, h.refusals.recent = 0, 0
		h.probes = probeLength
	}
	if h.probes > 0 {
		h.probes--
		return true
	}

	h.errors.recent <<= 1
	h.refusals.recent <<= 1
	return false
}

// CountError adds, atomically, that the request's task has failed it. It reports whether that is evidence.
func (c Choice) CountError(to *usage.Drawn) (isEvidence bool) {
	if c.visitor != nil && !c.crowd.addMishap(&c.visitor.errors) {
		atomic.AddUint64(&to.RepeatedErrors, 1)
		return false
	}

	atomic.AddUint64(&to.Errors, 1)
	return true
}

// CountRefusal adds, atomically, that the request has got a 4xx.
func (c Choice) CountRefusal(to *usage.Drawn) {
	c.crowd.served[c.Side].Add(-1)

	switch {
	case c.visitor == nil && c.isAsset: // its page may be from the other side
	case c.visitor == nil, c.crowd.addMishap(&c.visitor.refusals):
		atomic.AddUint64(&to.Refusals, 1)
	default:
		atomic.AddUint64(&to.RepeatedRefusals, 1)
	}
}

func (c *Crowd) addMishap(m *mishaps) (isFirst bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	m.recent |= m.recent + 1 // the lowest bit that is clear, since requests overlap
	isFirst, m.isScored = !m.isScored, true
	return isFirst
}
