package e2e

import (
	"context"
	"fmt"
	"sync"
	"time"

	"shoal.dev/shoal/lab"
)

// RequestInterval is the time between requests to one host. Three hosts get a few hundred per second, which leaves
// CPU for the code under test.
const RequestInterval = 5 * time.Millisecond

// Traffic holds the results of continuous requests. Each uses a new connection, and none is retried.
type Traffic struct {
	mu        sync.Mutex
	Responses int
	Versions  map[string]int // responses by server version
	Failed    []string
	Slowest   time.Duration
	Stop      func()
}

// StartTraffic sends requests to port 8080 of hosts 1 to nodes, alternating IPv4 and IPv6. The result's stop function
// ends the traffic and waits for requests in flight.
func (tl *TestLab) StartTraffic(nodes int, interval time.Duration) *Traffic {
	var callers []Caller
	for n := 1; n <= nodes; n++ {
		urls := []string{fmt.Sprintf("http://%s:8080", tl.Host(n).Addr),
			fmt.Sprintf("http://[%s]:8080", tl.Host(n).Addr6)}
		callers = append(callers, Caller{lab.ClientNamespace, urls})
	}

	return tl.StartCallers(callers, interval)
}

// Caller requests its URLs in turn from a network namespace.
type Caller struct {
	Namespace string
	Urls      []string
}

// StartCallers has each caller send requests at the interval, until the traffic is stopped.
func (tl *TestLab) StartCallers(callers []Caller, interval time.Duration) *Traffic {
	ctx, cancel := context.WithCancel(tl.T.Context())
	tr := &Traffic{Versions: map[string]int{}}
	var wg sync.WaitGroup
	tr.Stop = func() { cancel(); wg.Wait() }
	for _, c := range callers {
		wg.Go(func() {
			tick := time.NewTicker(interval)
			defer tick.Stop()
			for i := 0; ctx.Err() == nil; i++ {
				begin := time.Now()
				answer, err := tl.GetHello(c.Namespace, c.Urls[i%len(c.Urls)])
				tr.Record(begin, answer, err)
				select {
				case <-tick.C:
				case <-ctx.Done():
				}
			}
		})
	}

	return tr
}

// Record notes the result of a request that was sent at begin.
func (tr *Traffic) Record(begin time.Time, got HelloResponse, err error) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.Slowest = max(tr.Slowest, time.Since(begin))
	if err != nil {
		tr.Failed = append(tr.Failed, begin.Format("15:04:05.000")+" "+err.Error())
		return
	}

	tr.Responses++
	tr.Versions[got["version"]]++
}

// UnderTraffic calls do under load and fails the test if any request fails.
func (tl *TestLab) UnderTraffic(what string, do func()) *Traffic {
	tl.T.Helper()
	return tl.WantNoLoss(tl.StartTraffic(3, RequestInterval), what, do)
}

// WantNoLoss calls do, stops the traffic, and fails the test if any request has failed.
func (tl *TestLab) WantNoLoss(tr *Traffic, what string, do func()) *Traffic {
	tl.T.Helper()
	defer tr.Stop()

	do()
	tl.WaitFor(20*time.Second, what+": 20 requests have ended", func(context.Context) error { // do may be over at once
		tr.mu.Lock()
		defer tr.mu.Unlock()
		if tr.Responses < 20 && len(tr.Failed) == 0 {
			return fmt.Errorf("only %d were answered", tr.Responses)
		}
		return nil
	})

	tr.Stop()
	if len(tr.Failed) > 0 {
		tl.T.Errorf("%s: %d requests failed and %d were answered: %q",
			what, len(tr.Failed), tr.Responses, tr.Failed[:min(10, len(tr.Failed))])
	}

	return tr
}
