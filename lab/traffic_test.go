package lab_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/testsize"
)

// requestInterval is the time between requests to one host. Three hosts get a few hundred per second, which leaves
// CPU for the code under test.
const requestInterval = 5 * time.Millisecond

// traffic holds the results of continuous requests. Each uses a new connection, and none is retried.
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
	var callers []caller
	for n := 1; n <= nodes; n++ {
		urls := []string{fmt.Sprintf("http://%s:8080", tl.Host(n).Addr),
			fmt.Sprintf("http://[%s]:8080", tl.Host(n).Addr6)}
		callers = append(callers, caller{lab.ClientNamespace, urls})
	}

	return tl.startCallers(callers, interval)
}

// caller requests its URLs in turn from a network namespace.
type caller struct {
	namespace string
	urls      []string
}

func (tl *testLab) startCallers(callers []caller, interval time.Duration) *traffic {
	ctx, cancel := context.WithCancel(tl.t.Context())
	tr := &traffic{versions: map[string]int{}}
	var wg sync.WaitGroup
	tr.stop = func() { cancel(); wg.Wait() }
	for _, c := range callers {
		wg.Go(func() {
			tick := time.NewTicker(interval)
			defer tick.Stop()
			for i := 0; ctx.Err() == nil; i++ {
				begin := time.Now()
				answer, err := tl.getHello(c.namespace, c.urls[i%len(c.urls)])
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
	return tl.wantNoLoss(tl.startTraffic(3, requestInterval), what, do)
}

// wantNoLoss calls do, stops the traffic, and fails the test if any request has failed.
func (tl *testLab) wantNoLoss(tr *traffic, what string, do func()) *traffic {
	tl.t.Helper()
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

// TestUpdatesLoseNothing repeatedly switches a service between two versions under load, varying the update order and
// parallelism. The image has no health check.
func TestUpdatesLoseNothing(t *testing.T) {
	updates := testsize.Choose(6, 50)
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

	tl.shoal(1, "service", "rm", "hello")
	tl.changeACrowdedService()
}

// crowdedStack gives node 2 enough containers on a network to apply drains in batches, and node 3 too few.
// Web publishes no port, whose backends would go at once. It thus needs a health check, or it gets connections before
// it listens.
const crowdedStack = `
services:
  crowd:
    image: hello:1
    deploy: {replicas: 20, placement: {constraints: [node.hostname==node2]}}
  lone:
    image: hello:1
    deploy: {placement: {constraints: [node.hostname==node3]}}
  spare:
    image: hello:1
  web:
    image: hello:1
    healthcheck: {test: [CMD, /hello, -check], interval: 1h, start_period: 1m, start_interval: 100ms}
    deploy:
      replicas: 12
      placement: {constraints: [node.hostname!=node3]}
      update_config: {parallelism: 3, monitor: 100ms}
`

// changeACrowdedService updates and shrinks a service, and removes another, while containers call its VIP.
func (tl *testLab) changeACrowdedService() {
	file := filepath.Join(tl.t.TempDir(), "compose.yaml")
	tl.check(os.WriteFile(file, []byte(crowdedStack), 0o600))
	tl.shoal(1, "stack", "deploy", "--detach", "-c", file, "s")
	for service, replicas := range map[string]int{"s_crowd": 20, "s_lone": 1, "s_spare": 1, "s_web": 12} {
		tl.waitRunning(1, service, replicas, time.Minute)
	}

	vip := tl.shoal(1, "service", "inspect", "s_web", "--format", "{{range .Endpoint.VirtualIPs}}{{.Addr.Addr}}{{end}}")
	var callers []caller
	for n := 2; n <= 3; n++ {
		id := strings.Fields(tl.shoal(n, "ps", "--quiet", "--filter", "name=crowd", "--filter", "name=lone"))[0]
		namespace := tl.shoal(n, "inspect", "--format", "/proc/{{.State.Pid}}/ns/net", id)
		callers = append(callers, caller{namespace, []string{"http://" + vip}})
		tl.waitAllRespond(namespace, "http://"+vip, 12, 20*time.Second)
	}

	tr := tl.wantNoLoss(tl.startCallers(callers, requestInterval), "a crowded network", func() {
		for i, order := range []string{"stop-first", "start-first"} {
			tl.shoal(1, "service", "update", "--quiet", "--image", fmt.Sprintf("hello:%d", 2-i),
				"--update-order", order, "s_web")
		}

		tl.shoal(1, "service", "rm", "s_spare")        // rewrites the rules that lead to the other VIPs
		for replicas := 11; replicas > 0; replicas-- { // a burst, in which drains wait for each other
			tl.shoal(1, "service", "scale", "--detach", fmt.Sprintf("s_web=%d", replicas))
		}
		tl.waitFor(30*time.Second, "one container of web is left", func(context.Context) error {
			left := strings.Fields(tl.shoal(1, "ps", "--quiet", "--filter", "name=web") + " " +
				tl.shoal(2, "ps", "--quiet", "--filter", "name=web"))
			if len(left) != 1 {
				return fmt.Errorf("%d are", len(left))
			}
			return nil
		})
	})
	tl.t.Logf("on a crowded network: %d requests answered, the slowest took %s; by version %v",
		tr.responses, tr.slowest.Round(time.Millisecond), tr.versions)
}
