package lab_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

const (
	closedSite = `name: closed
services:
  web:
    image: hello:1
    deploy:
      update_config: {monitor: 1s}
      labels: {shoal.http: "http://closed.example.test"}
`
	maintenanceNotice = "We are back at noon."
)

// TestUpgradeKeepsStates upgrades a busy server while one stack sleeps, one is in maintenance, and one has
// restore points. The upgrade must not wake the first or open the second at any moment.
func TestUpgradeKeepsStates(t *testing.T) {
	s := makeOldRestorePoints(t)
	sl := sleepLab{s.testLab}
	edge := s.enableEdge(1)
	s.shoal(1, "secret", "create", "key", s.writeTempFile("old"))

	sleeper := strings.NewReplacer("AFTER", "1h", "shop", "sleeper").Replace(sleepingShop)
	s.runClient(s.old, 1, "deploy", "-f", s.writeTempFile(sleeper))
	s.runClient(s.old, 1, "stack", "sleep", "sleeper")
	s.runClient(s.old, 1, "deploy", "-f", s.writeTempFile(closedSite))
	s.runClient(s.old, 1, "stack", "maintenance", "closed", "--page", s.writeTempFile(maintenanceNotice))
	s.runClient(s.old, 1, "service", "create", "--quiet", "--update-monitor", "100ms", "--name", "web",
		"--publish", "8080:80", "hello:1")
	s.waitAllRespond(lab.ClientNamespace, "http://"+s.Host(1).Addr+":8080", 1, time.Minute)

	listTasks := func() string { return s.shoal(1, "service", "ps", "--quiet", "closed_web", "web") }
	before, oldEdge := listTasks(), edge.edgePID(1)

	traffic := s.startTraffic(1, requestInterval)
	stopVisits := sl.visitDuringMaintenance("closed")
	s.upgrade(1)
	edge.waitEdgeReplaced(1, oldEdge)
	traffic.stop()
	s.check(stopVisits())

	t.Logf("%d requests answered, %d failed", traffic.responses, len(traffic.failed))
	if len(traffic.failed) > 0 || traffic.responses == 0 {
		t.Errorf("failed requests: %q", traffic.failed[:min(10, len(traffic.failed))])
	}
	if got := listTasks(); got != before {
		t.Errorf("got the tasks\n%s\nwant\n%s", got, before)
	}

	sl.waitAsleep("sleeper") // once woken, it would stay up for an hour
	s.check(sl.checkPage("sleeper", "", "version: 1"))

	s.check(sl.checkMaintenancePage("closed"))
	s.shoal(1, "stack", "maintenance", "closed", "--off")
	s.check(sl.checkPage("closed", "", "version: 1"))

	s.restoreEachPoint()
}

// checkMaintenancePage returns an error unless one request to the stack gets maintenanceNotice.
func (sl sleepLab) checkMaintenancePage(stack string) error {
	status, page, err := sl.request(stack, "")
	if err != nil || status != http.StatusServiceUnavailable || !strings.Contains(page, maintenanceNotice) {
		return fmt.Errorf("%s: got %d %.300q, %v; want the maintenance page", stack, status, page, err)
	}
	return nil
}

// visitDuringMaintenance requests the stack's page until stop is called, which returns the first wrong response.
func (sl sleepLab) visitDuringMaintenance(stack string) (stop func() error) {
	ctx, cancel := context.WithCancel(sl.t.Context())
	result := make(chan error, 1)
	go func() {
		tick := time.NewTicker(requestInterval)
		defer tick.Stop()

		err := sl.checkMaintenancePage(stack)
		for err == nil && ctx.Err() == nil {
			<-tick.C
			err = sl.checkMaintenancePage(stack)
		}
		result <- err
	}()

	return func() error {
		cancel()
		return <-result
	}
}
