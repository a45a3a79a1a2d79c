package proxy

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"shoal.dev/shoal/internal/cluster/httproute"
)

const (
	// maxRateClients is how many recent clients a rate limit remembers at least, and half of how many at most.
	maxRateClients = 16 << 10
	// maxRateDelay is how long an early request may be held instead of refused.
	maxRateDelay = 500 * time.Millisecond
)

// clientLimiters holds a token bucket for each recent client.
type clientLimiters struct {
	limit rate.Limit
	burst int

	mu       sync.Mutex
	current  map[netip.Addr]*rate.Limiter
	previous map[netip.Addr]*rate.Limiter
}

// subscriber returns one address for all that a client may choose from, which in IPv6 is a /64.
func subscriber(client netip.Addr) netip.Addr {
	if client.Is6() {
		return netip.PrefixFrom(client, 64).Masked().Addr()
	}
	return client
}

func (c *clientLimiters) get(client netip.Addr) *rate.Limiter {
	c.mu.Lock()
	defer c.mu.Unlock()

	limiter := cmp.Or(c.current[client], c.previous[client])
	if limiter == nil {
		limiter = rate.NewLimiter(c.limit, c.burst)
	}

	if c.current == nil || len(c.current) == maxRateClients {
		c.previous = c.current
		c.current = map[netip.Addr]*rate.Limiter{}
	}

	c.current[client] = limiter
	return limiter
}

func limitRate(spec *httproute.RateLimit, next http.Handler) http.Handler {
	if spec.Average == 0 {
		return next
	}

	interval := cmp.Or(spec.Period, time.Second) / time.Duration(spec.Average)
	limiters := &clientLimiters{limit: rate.Every(interval), burst: max(spec.Burst, 1)}
	strategy := cmp.Or(spec.SourceCriterion, &httproute.SourceCriterion{}).IPStrategy

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x := exchangeOf(r)
		limiter := limiters.get(subscriber(cmp.Or(x.clientBy(strategy), x.request.Client)))
		ctx, cancel := context.WithTimeout(r.Context(), min(interval/2, maxRateDelay))
		allowed := limiter.Allow() || limiter.Wait(ctx) == nil // Wait fails at once if the deadline is too near
		cancel()

		if !allowed {
			seconds := math.Ceil((1 - limiter.Tokens()) * interval.Seconds())
			w.Header().Set("Retry-After", strconv.Itoa(max(1, int(seconds))))
			respond(w, http.StatusTooManyRequests)
			return
		}

		next.ServeHTTP(w, r)
	})
}
