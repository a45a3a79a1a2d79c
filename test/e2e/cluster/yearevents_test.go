package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

// policySites has the port of each service in year.yaml that must come back by itself.
var policySites = map[string]int{
	"sites_default":        8001,
	"sites_always":         8002,
	"sites_unless-stopped": 8003,
	"sites_on-failure":     8004,
	"sites_one-attempt":    8005,
}

// The service whose restart policy leaves it stopped after a boot.
const (
	neverSite     = "sites_never"
	neverSitePort = 8006
)

// Patterns of the true causes in alerts.
const (
	causeNoBytes  = `no space left`
	causeNoInodes = `no inodes left`
	causeReadOnly = `read-only`
)

// TestYearByEvent lets all restart policies meet each event, five times on the same server. After each
// event every site must answer again, or the receiver must have the true cause.
func TestYearByEvent(t *testing.T) {
	const rounds = 5

	testsize.RequireFull(t)
	y := newPolicySites(t)

	// A service has five minutes after each change before it raises an alert. So nobody attends to this one.
	y.CLI(1, "service", "create", "--detach", "--name", "forgotten", "--restart-condition", "none",
		"--publish", "8007:80", "hello:1")
	y.WaitRunning(1, "forgotten", 1, time.Minute)

	// The disk's faults alternate with the others, during which their alerts have time to clear.
	events := []struct {
		name   string
		happen func(e2e.YearLab)
	}{
		{"bytes", func(y e2e.YearLab) { runOutOf(y, y.FillDisk, causeNoBytes) }},
		{"restart", restartContainers},
		{"inodes", func(y e2e.YearLab) { runOutOf(y, y.FillInodes, causeNoInodes) }},
		{"shutdown", func(y e2e.YearLab) { bootAfter(y, y.ShutDown) }},
		{"read-only", loseWriteAccess},
		{"power", func(y e2e.YearLab) { bootAfter(y, y.CutPower) }},
	}
	for round := 1; round <= rounds; round++ {
		for _, event := range events {
			passed := t.Run(fmt.Sprintf("%s-%d", event.name, round), func(t *testing.T) {
				event.happen(e2e.YearLab{TestLab: y.ForSubtest(t), Inbox: y.Inbox})
			})
			if !passed {
				return
			}
			attendToNeverSite(y, event.name)
		}
	}

	t.Run("forgotten", func(t *testing.T) {
		e2e.Eventually(t, 6*time.Minute, "the receiver knows why a service stays down", func(context.Context) error {
			alert := findLatest(y.Inbox, "service-down", "forgotten")
			if alert.Status == "" {
				return errors.New("it has no alert")
			}
			if !alert.FiresWith(cluster.MessageMachineDown) {
				return lab.GiveUp(fmt.Errorf("got %q, want the cause %q", alert, cluster.MessageMachineDown))
			}
			return nil
		})
	})
}

// TestYearInShort takes the sites once through the events that need no long wait for an alert.
func TestYearInShort(t *testing.T) {
	y := newPolicySites(t)
	restartContainers(y)
	bootAfter(y, y.ShutDown)
	bootAfter(y, y.Kill)

	y.WantAlertAfter(y.FillDisk, causeNoBytes)
	waitPolicySites(y)
	y.Check(y.FreeDisk(1))
}

func newPolicySites(t *testing.T) e2e.YearLab {
	y := e2e.NewYearLab(e2e.OpenLab(t), lab.Options{Small: &lab.SmallServer{Inodes: 8192}})
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}

		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		t.Log(y.Shoal(ctx, 1, "stack", "ps", "--no-trunc", "--format", "{{.Name}} {{.CurrentState}} {{.Error}}",
			"sites"))
	})

	_, err := y.Shoal(t.Context(), 1, "deploy", "--timeout", "3m", "-f",
		filepath.Join(y.Root, "test/e2e/cluster/testdata/year.yaml"))
	y.Check(err)
	waitPolicySites(y)
	return y
}

func askPort(y e2e.YearLab, port int) error {
	_, err := y.GetHello(lab.ClientNamespace, fmt.Sprintf("http://%s:%d", y.Host(1).Addr, port))
	return err
}

func waitPolicySites(y e2e.YearLab) {
	y.T.Helper()
	for service, port := range policySites {
		y.WaitFor(time.Minute, service+" answers", func(context.Context) error { return askPort(y, port) })
	}
}

// attendToNeverSite starts the site without restarts again if an event has ended it. Its task must name the cause.
func attendToNeverSite(y e2e.YearLab, event string) {
	var ended *lab.Task
	y.WaitFor(time.Minute, neverSite+" answers, or its task has ended", func(ctx context.Context) error {
		tasks, err := y.Tasks(ctx, 1, neverSite)
		if err == nil && len(tasks) > 0 && tasks[0].Desired == "Shutdown" {
			ended = &tasks[0]
			return nil
		}
		return askPort(y, neverSitePort)
	})
	if ended == nil {
		return
	}

	if !strings.Contains(ended.Error, cluster.MessageMachineDown) {
		y.T.Errorf("after %s, %s is %q with the error %q, want %q",
			event, neverSite, ended.State, ended.Error, cluster.MessageMachineDown)
	}
	y.CLI(1, "service", "update", "--force", "--detach", neverSite)
	waitNeverSite(y)
}

func waitNeverSite(y e2e.YearLab) {
	y.WaitFor(time.Minute, neverSite+" answers", func(context.Context) error { return askPort(y, neverSitePort) })
}

func restartContainers(y e2e.YearLab) {
	containers := strings.Fields(y.CLI(1, "ps", "--quiet", "--filter", "name=sites_"))
	if want := len(policySites) + 1; len(containers) != want {
		y.T.Fatalf("got the containers %v, want %d", containers, want)
	}

	y.CLI(1, append([]string{"restart"}, containers...)...)
	waitPolicySites(y)
	waitNeverSite(y)
}

// bootAfter switches the server off and on again, and waits for the sites.
func bootAfter(y e2e.YearLab, switchOff func(ctx context.Context, host int) error) {
	y.T.Helper()
	y.Check(switchOff(y.T.Context(), 1))
	y.Check(y.Start(y.T.Context(), 1))
	waitPolicySites(y)
}

// runOutOf fills the disk. The owner must be told, can still remove a service, and may try a reboot before making room.
func runOutOf(y e2e.YearLab, fill func(host int) error, cause string) {
	waitDiskAlertsClear(y)
	y.CLI(1, "service", "create", "--detach", "--name", "culprit", "hello:1")
	y.WaitRunning(1, "culprit", 1, time.Minute)

	y.WantAlertAfter(fill, cause)
	waitPolicySites(y)
	y.CLI(1, "service", "rm", "culprit")
	bootAfter(y, y.ShutDown)

	y.Check(y.FreeDisk(1))
}

// loseWriteAccess turns the disk read-only. The daemon and the sites must last until a reboot repairs the disk.
func loseWriteAccess(y e2e.YearLab) {
	waitDiskAlertsClear(y)
	y.WantAlertAfter(y.TurnReadOnly, causeReadOnly)
	y.WantRefusal(1, []string{causeReadOnly}, "service", "scale", "--detach", "sites_always=2")
	waitPolicySites(y)

	bootAfter(y, y.ShutDown) // this fails if the daemon has died
}

// waitDiskAlertsClear waits until the last fault is over for the owner, so that the next one is news.
func waitDiskAlertsClear(y e2e.YearLab) {
	y.WaitFor(3*time.Minute, "the disk's alerts clear", func(context.Context) error {
		if out, err := y.TryCLI(1, "alert", "ls"); err != nil || strings.Contains(out, "disk") {
			return fmt.Errorf("got %q and %v", out, err)
		}
		return nil
	})
}
