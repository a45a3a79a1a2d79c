package lab_test

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// requestInterval is the time between requests to one host. Three hosts get a few hundred per second, which leaves
// CPU for the code under test.
const requestInterval = 5 * time.Millisecond

// traffic holds the results of continuous requests from the outside client to a published port. Each request uses a
// new connection.
type traffic struct {
	mu        sync.Mutex
	responses int
	versions  map[string]int // responses by server version
	failed    []string
	slowest   time.Duration
	stop      func()
}

// startTraffic sends requests to port 8080 of hosts 1 to nodes, alternating IPv4 and IPv6. The result's stop function
// ends the traffic and waits for requests in flight.
func (tl *testLab) startTraffic(nodes int, interval time.Duration) *traffic {
	ctx, cancel := context.WithCancel(tl.t.Context())
	tr := &traffic{versions: map[string]int{}}
	var wg sync.WaitGroup
	tr.stop = func() { cancel(); wg.Wait() }
	for n := 1; n <= nodes; n++ {
		urls := []string{fmt.Sprintf("http://%s:8080", tl.Host(n).Addr),
			fmt.Sprintf("http://[%s]:8080", tl.Host(n).Addr6)}
		wg.Go(func() {
			tick := time.NewTicker(interval)
			defer tick.Stop()
			for i := 0; ctx.Err() == nil; i++ {
				begin := time.Now()
				answer, err := tl.getHello(lab.ClientNamespace, urls[i%2])
				tr.record(begin, answer, err)
				select {
				case <-tick.C:
				case <-ctx.Done():
				}
			}
		})
	}

	return tr
}

func (tr *traffic) record(begin time.Time, got helloResponse, err error) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.slowest = max(tr.slowest, time.Since(begin))
	if err != nil {
		tr.failed = append(tr.failed, begin.Format("15:04:05.000")+" "+err.Error())
		return
	}

	tr.responses++
	tr.versions[got["version"]]++
}

// underTraffic calls do under load and fails the test if any request fails.
func (tl *testLab) underTraffic(what string, do func()) *traffic {
	tl.t.Helper()
	tr := tl.startTraffic(3, requestInterval)
	defer tr.stop()

	do()
	tl.waitFor(20*time.Second, what+": 20 requests have ended", func(context.Context) error { // do may be over at once
		tr.mu.Lock()
		defer tr.mu.Unlock()
		if tr.responses < 20 && len(tr.failed) == 0 {
			return fmt.Errorf("only %d were answered", tr.responses)
		}
		return nil
	})

	tr.stop()
	if len(tr.failed) > 0 {
		tl.t.Errorf("%s: %d requests failed and %d were answered: %q",
			what, len(tr.failed), tr.responses, tr.failed[:min(10, len(tr.failed))])
	}

	return tr
}

// updatesEnv sets the number of updates in [TestUpdatesLoseNothing].
const updatesEnv = "SHOAL_UPDATES"

// TestUpdatesLoseNothing repeatedly switches a service between two versions under load, varying the update order and
// parallelism. The image has no health check.
func TestUpdatesLoseNothing(t *testing.T) {
	updates := 6
	if v := os.Getenv(updatesEnv); v != "" {
		var err error
		updates, err = strconv.Atoi(v)
		if err != nil {
			t.Fatal(err)
		}
	}

	tl := newTestLab(t, 3)
	tl.createSwarm(3, 1)
	tl.shoal(1, "service", "create", "--quiet", "--name", "hello", "--replicas", "6",
		"--publish", "8080:80", "--update-monitor", "100ms", "hello:1")
	tl.waitVersion("1", 6)
	begin := time.Now()
	tr := tl.underTraffic(fmt.Sprintf("%d updates", updates), func() {
		for i := range updates {
			version := 2 - i%2
			order := []string{"stop-first", "start-first"}[i/2%2]
			parallelism := 1 + i%3
			from := time.Now()
			tl.shoal(1, "service", "update", "--quiet", "--image", fmt.Sprintf("hello:%d", version),
				"--update-order", order,
				"--update-parallelism", strconv.Itoa(parallelism), "hello")
			tl.waitUpdateStatus("hello", "completed: update completed", 10*time.Second)
			t.Logf("%s update %d to %d, %s, %d at a time: %s",
				from.Format("15:04:05.000"), i+1, version, order, parallelism, time.Since(from).Round(time.Millisecond))
		}
	})
	t.Logf("%d updates in %s: %d requests answered, %d failed, the slowest took %s; by version %v",
		updates, time.Since(begin).Round(time.Second), tr.responses, len(tr.failed),
		tr.slowest.Round(time.Millisecond), tr.versions)
	if tr.versions["1"] == 0 || tr.versions["2"] == 0 {
		t.Errorf("not both versions answered: %v", tr.versions)
	}
}
