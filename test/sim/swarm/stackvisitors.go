package swarm

import (
	"context"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
)

const (
	visitInterval   = 2 * time.Second
	maintenanceText = "Back at noon"
	// statusNoEdge is the simulation's response while no host runs the edge.
	statusNoEdge = http.StatusTeapot
)

// A history lets visitorAddress pass a maintenance. Nothing lets strangerAddress pass.
var visitorAddress, strangerAddress = netip.MustParseAddr("192.0.2.77"), netip.MustParseAddr("203.0.113.9")

// visitorHabit says when visitors come.
type visitorHabit string

const (
	steadyVisits    visitorHabit = "steady"
	denseVisits     visitorHabit = "dense" // some request is always under way
	noVisits        visitorHabit = "away"
	visitsAfterNaps visitorHabit = "rare" // one comes at some moment after the stack has begun to fall asleep
)

// visitors write to the site through the edges. They pass the site's sign-in and its maintenance.
type visitors struct {
	world *world
	token string
	naps  chan struct{} // capacity 1

	mu      sync.Mutex
	habit   visitorHabit
	lastNap uint64
	visits  []*visit
}

// visit is a request. Its response is nil while it waits.
type visit struct {
	began    time.Time
	response *httptest.ResponseRecorder
}

func newVisitors(w *world) *visitors {
	return &visitors{world: w, naps: make(chan struct{}, 1), habit: steadyVisits}
}

func (v *visitors) setHabit(habit visitorHabit) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.habit = habit
}

func (v *visitors) have(habit visitorHabit) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.habit == habit
}

// noteNap is called for each commit. v may be nil.
func (v *visitors) noteNap(snap *store.Snapshot) {
	web, exists := snap.ServiceByName(stackName + "_web")
	if v == nil || !exists || !web.Sleep.IsDormant() || web.Sleep.Is(sleep.Waking) {
		return
	}

	v.mu.Lock()
	defer v.mu.Unlock()

	if web.Sleep.Nap != v.lastNap && v.habit == visitsAfterNaps && len(v.naps) == 0 {
		v.naps <- struct{}{}
	}
	v.lastNap = web.Sleep.Nap
}

func hasSleeper(snap *store.Snapshot) bool {
	return slices.ContainsFunc(snap.StackServices(stackName), func(s *cluster.Service) bool { return s.Sleep != nil })
}

// run sends requests until ctx is done.
func (v *visitors) run(ctx context.Context) {
	rng := rand.New(rand.NewPCG(1, 2))
	tick := time.NewTicker(visitInterval)
	defer tick.Stop()

	for n := 0; ; n++ {
		select {
		case <-tick.C:
			if v.have(steadyVisits) {
				go v.send(n)
			}
			for delay := time.Duration(0); v.have(denseVisits) && delay < visitInterval; delay += pageTime / 2 {
				time.AfterFunc(delay, func() { v.send(n) })
			}
		case <-v.naps:
			// Each order of magnitude up to eight seconds is equally likely, and so is each step of falling asleep.
			time.AfterFunc(time.Duration(rng.Int64N(int64(time.Millisecond<<rng.IntN(14)))), func() { v.send(n) })
		case <-ctx.Done():
			return
		}
	}
}

func (v *visitors) send(edge int) {
	this := &visit{began: time.Now()}
	v.mu.Lock()
	v.visits = append(v.visits, this)
	v.mu.Unlock()

	response := v.world.sendRequest(edge, newRequest(http.MethodPost, visitorAddress, v.token))
	if response.Code != http.StatusOK && response.Code != http.StatusNotFound {
		v.world.tracef("    a visitor gets %d after %s", response.Code, time.Since(this.began).Round(pageTime))
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	this.response = response
}

// listRefusals returns the failed responses to the requests that have begun since a time.
func (v *visitors) listRefusals(since time.Time) (refusals []*httptest.ResponseRecorder) {
	v.mu.Lock()
	defer v.mu.Unlock()

	for _, this := range v.visits {
		if !this.began.Before(since) && this.response != nil && this.response.Code != http.StatusOK {
			refusals = append(refusals, this.response)
		}
	}
	return refusals
}

// areServed reports whether the latest request that has had time for an answer has succeeded.
func (v *visitors) areServed() bool {
	v.mu.Lock()
	defer v.mu.Unlock()

	for _, this := range slices.Backward(v.visits) {
		if this.response != nil {
			return this.response.Code == http.StatusOK
		}
		if v.habit == steadyVisits && time.Since(this.began) > visitInterval {
			return false
		}
	}
	return false
}

// newRequest returns a request for the site that has come over HTTPS. The token may be "".
func newRequest(method string, from netip.Addr, token string) *http.Request {
	r := httptest.NewRequest(method, "http://"+siteHost+"/", nil)
	r.RemoteAddr = netip.AddrPortFrom(proxyAddress, 1234).String()
	r.Header.Set("X-Forwarded-For", from.String())
	r.Header.Set("X-Forwarded-Proto", "https")
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return r
}

// sendRequest passes a request to the edge of the nth host, or of the next that has one.
func (w *world) sendRequest(n int, r *http.Request) *httptest.ResponseRecorder {
	response := httptest.NewRecorder()
	for i := range w.hosts {
		if edge := w.hosts[(n+i)%len(w.hosts)].currentEdge(); edge != nil {
			edge.ServeHTTP(response, r)
			return response
		}
	}

	http.Error(response, "no host runs the edge", statusNoEdge)
	return response
}

func isMaintenancePage(w *httptest.ResponseRecorder) bool {
	return w.Code == http.StatusServiceUnavailable && strings.Contains(w.Body.String(), maintenanceText)
}
