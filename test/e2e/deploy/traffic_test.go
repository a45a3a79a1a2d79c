package deploy_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

// TestUpdatesLoseNothing repeatedly switches a service between two versions under load, varying the update order and
// parallelism. The image has no health check.
func TestUpdatesLoseNothing(t *testing.T) {
	updates := testsize.Choose(6, 50)
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 1)
	tl.CLI(1, "service", "create", "--quiet", "--name", "hello", "--replicas", "6",
		"--publish", "8080:80", "--update-monitor", "100ms", "hello:1")
	waitVersion(tl, "1", 6)
	begin := time.Now()
	tr := tl.UnderTraffic(fmt.Sprintf("%d updates", updates), func() {
		for i := range updates {
			version := 2 - i%2
			order := []string{"stop-first", "start-first"}[i/2%2]
			parallelism := 1 + i%3
			from := time.Now()
			tl.CLI(1, "service", "update", "--quiet", "--image", fmt.Sprintf("hello:%d", version),
				"--update-order", order,
				"--update-parallelism", strconv.Itoa(parallelism), "hello")
			tl.WaitUpdateStatus("hello", "completed: update completed", 10*time.Second)
			t.Logf("%s update %d to %d, %s, %d at a time: %s",
				from.Format("15:04:05.000"), i+1, version, order, parallelism, time.Since(from).Round(time.Millisecond))
		}
	})
	t.Logf("%d updates in %s: %d requests answered, %d failed, the slowest took %s; by version %v",
		updates, time.Since(begin).Round(time.Second), tr.Responses, len(tr.Failed),
		tr.Slowest.Round(time.Millisecond), tr.Versions)
	if tr.Versions["1"] == 0 || tr.Versions["2"] == 0 {
		t.Errorf("not both versions answered: %v", tr.Versions)
	}

	tl.CLI(1, "service", "rm", "hello")
	changeACrowdedService(tl)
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
func changeACrowdedService(tl *e2e.TestLab) {
	file := filepath.Join(tl.T.TempDir(), "compose.yaml")
	tl.Check(os.WriteFile(file, []byte(crowdedStack), 0o600))
	tl.CLI(1, "stack", "deploy", "--detach", "-c", file, "s")
	for service, replicas := range map[string]int{"s_crowd": 20, "s_lone": 1, "s_spare": 1, "s_web": 12} {
		tl.WaitRunning(1, service, replicas, time.Minute)
	}

	vip := tl.CLI(1, "service", "inspect", "s_web", "--format", "{{range .Endpoint.VirtualIPs}}{{.Addr.Addr}}{{end}}")
	var callers []e2e.Caller
	for n := 2; n <= 3; n++ {
		id := strings.Fields(tl.CLI(n, "ps", "--quiet", "--filter", "name=crowd", "--filter", "name=lone"))[0]
		namespace := tl.CLI(n, "inspect", "--format", "/proc/{{.State.Pid}}/ns/net", id)
		callers = append(callers, e2e.Caller{Namespace: namespace, Urls: []string{"http://" + vip}})
		tl.WaitAllRespond(namespace, "http://"+vip, 12, 20*time.Second)
	}

	tr := tl.WantNoLoss(tl.StartCallers(callers, e2e.RequestInterval), "a crowded network", func() {
		for i, order := range []string{"stop-first", "start-first"} {
			tl.CLI(1, "service", "update", "--quiet", "--image", fmt.Sprintf("hello:%d", 2-i),
				"--update-order", order, "s_web")
		}

		tl.CLI(1, "service", "rm", "s_spare")          // rewrites the rules that lead to the other VIPs
		for replicas := 11; replicas > 0; replicas-- { // a burst, in which drains wait for each other
			tl.CLI(1, "service", "scale", "--detach", fmt.Sprintf("s_web=%d", replicas))
		}
		tl.WaitFor(30*time.Second, "one container of web is left", func(context.Context) error {
			left := strings.Fields(tl.CLI(1, "ps", "--quiet", "--filter", "name=web") + " " +
				tl.CLI(2, "ps", "--quiet", "--filter", "name=web"))
			if len(left) != 1 {
				return fmt.Errorf("%d are", len(left))
			}
			return nil
		})
	})
	tl.T.Logf("on a crowded network: %d requests answered, the slowest took %s; by version %v",
		tr.Responses, tr.Slowest.Round(time.Millisecond), tr.Versions)
}
