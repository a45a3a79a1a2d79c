package upgrade_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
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
	sl := e2e.SleepLab{TestLab: s.TestLab}
	edge := s.EnableEdge(1)
	s.CLI(1, "secret", "create", "key", s.WriteTempFile("old"))

	sleeper := strings.NewReplacer("AFTER", "1h", "shop", "sleeper").Replace(e2e.SleepingShop)
	s.RunClient(s.Old, 1, "deploy", "-f", s.WriteTempFile(sleeper))
	s.RunClient(s.Old, 1, "stack", "sleep", "sleeper")
	s.RunClient(s.Old, 1, "deploy", "-f", s.WriteTempFile(closedSite))
	s.RunClient(s.Old, 1, "stack", "maintenance", "closed", "--page", s.WriteTempFile(maintenanceNotice))
	s.RunClient(s.Old, 1, "service", "create", "--quiet", "--update-monitor", "100ms", "--name", "web",
		"--publish", "8080:80", "hello:1")
	s.WaitAllRespond(lab.ClientNamespace, "http://"+s.Host(1).Addr+":8080", 1, time.Minute)

	listTasks := func() string { return s.CLI(1, "service", "ps", "--quiet", "closed_web", "web") }
	before, oldEdge := listTasks(), edge.EdgePID(1)

	traffic := s.StartTraffic(1, e2e.RequestInterval)
	stopVisits := visitDuringMaintenance(sl, "closed")
	s.Upgrade(1)
	edge.WaitEdgeReplaced(1, oldEdge)
	traffic.Stop()
	s.Check(stopVisits())

	t.Logf("%d requests answered, %d failed", traffic.Responses, len(traffic.Failed))
	if len(traffic.Failed) > 0 || traffic.Responses == 0 {
		t.Errorf("failed requests: %q", traffic.Failed[:min(10, len(traffic.Failed))])
	}
	if got := listTasks(); got != before {
		t.Errorf("got the tasks\n%s\nwant\n%s", got, before)
	}

	sl.WaitAsleep("sleeper") // once woken, it would stay up for an hour
	s.Check(sl.CheckPage("sleeper", "", "version: 1"))

	s.Check(checkMaintenancePage(sl, "closed"))
	s.CLI(1, "stack", "maintenance", "closed", "--off")
	s.Check(sl.CheckPage("closed", "", "version: 1"))

	s.restoreEachPoint()
}

// checkMaintenancePage returns an error unless one request to the stack gets maintenanceNotice.
func checkMaintenancePage(sl e2e.SleepLab, stack string) error {
	status, page, err := sl.Request(stack, "")
	if err != nil || status != http.StatusServiceUnavailable || !strings.Contains(page, maintenanceNotice) {
		return fmt.Errorf("%s: got %d %.300q, %v; want the maintenance page", stack, status, page, err)
	}
	return nil
}

// visitDuringMaintenance requests the stack's page until stop is called, which returns the first wrong response.
func visitDuringMaintenance(sl e2e.SleepLab, stack string) (stop func() error) {
	ctx, cancel := context.WithCancel(sl.T.Context())
	result := make(chan error, 1)
	go func() {
		tick := time.NewTicker(e2e.RequestInterval)
		defer tick.Stop()

		err := checkMaintenancePage(sl, stack)
		for err == nil && ctx.Err() == nil {
			<-tick.C
			err = checkMaintenancePage(sl, stack)
		}
		result <- err
	}()

	return func() error {
		cancel()
		return <-result
	}
}
