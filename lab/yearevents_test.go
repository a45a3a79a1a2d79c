package lab_test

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
	y.shoal(1, "service", "create", "--detach", "--name", "forgotten", "--restart-condition", "none",
		"--publish", "8007:80", "hello:1")
	y.waitRunning(1, "forgotten", 1, time.Minute)

	// The disk's faults alternate with the others, during which their alerts have time to clear.
	events := []struct {
		name   string
		happen func(yearLab)
	}{
		{"bytes", func(y yearLab) { y.runOutOf(y.FillDisk, causeNoBytes) }},
		{"restart", yearLab.restartContainers},
		{"inodes", func(y yearLab) { y.runOutOf(y.FillInodes, causeNoInodes) }},
		{"shutdown", func(y yearLab) { y.bootAfter(y.ShutDown) }},
		{"read-only", yearLab.loseWriteAccess},
		{"power", func(y yearLab) { y.bootAfter(y.CutPower) }},
	}
	for round := 1; round <= rounds; round++ {
		for _, event := range events {
			passed := t.Run(fmt.Sprintf("%s-%d", event.name, round), func(t *testing.T) {
				event.happen(yearLab{y.forSubtest(t), y.inbox})
			})
			if !passed {
				return
			}
			y.attendToNeverSite(event.name)
		}
	}

	t.Run("forgotten", func(t *testing.T) {
		eventually(t, 6*time.Minute, "the receiver knows why a service stays down", func(context.Context) error {
			alert := y.inbox.findLatest("service-down", "forgotten")
			if alert.Status == "" {
				return errors.New("it has no alert")
			}
			if !alert.firesWith(cluster.MessageMachineDown) {
				return lab.GiveUp(fmt.Errorf("got %q, want the cause %q", alert, cluster.MessageMachineDown))
			}
			return nil
		})
	})
}

// TestYearInShort takes the sites once through the events that need no long wait for an alert.
func TestYearInShort(t *testing.T) {
	y := newPolicySites(t)
	y.restartContainers()
	y.bootAfter(y.ShutDown)
	y.bootAfter(y.Kill)

	y.wantAlertAfter(y.FillDisk, causeNoBytes)
	y.waitPolicySites()
	y.check(y.FreeDisk(1))
}

func newPolicySites(t *testing.T) yearLab {
	y := newYearLab(openTestLab(t), lab.Options{Small: &lab.SmallServer{Inodes: 8192}})
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}

		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		t.Log(y.Shoal(ctx, 1, "stack", "ps", "--no-trunc", "--format", "{{.Name}} {{.CurrentState}} {{.Error}}", "sites"))
	})

	_, err := y.Shoal(t.Context(), 1, "deploy", "--timeout", "3m", "-f", filepath.Join(y.Root, "lab", "year.yaml"))
	y.check(err)
	y.waitPolicySites()
	return y
}

func (y yearLab) askPort(port int) error {
	_, err := y.getHello(lab.ClientNamespace, fmt.Sprintf("http://%s:%d", y.Host(1).Addr, port))
	return err
}

func (y yearLab) waitPolicySites() {
	y.t.Helper()
	for service, port := range policySites {
		y.waitFor(time.Minute, service+" answers", func(context.Context) error { return y.askPort(port) })
	}
}

// attendToNeverSite starts the site without restarts again if an event has ended it. Its task must name the cause.
func (y yearLab) attendToNeverSite(event string) {
	var ended *lab.Task
	y.waitFor(time.Minute, neverSite+" answers, or its task has ended", func(ctx context.Context) error {
		tasks, err := y.Tasks(ctx, 1, neverSite)
		if err == nil && len(tasks) > 0 && tasks[0].Desired == "Shutdown" {
			ended = &tasks[0]
			return nil
		}
		return y.askPort(neverSitePort)
	})
	if ended == nil {
		return
	}

	if !strings.Contains(ended.Error, cluster.MessageMachineDown) {
		y.t.Errorf("after %s, %s is %q with the error %q, want %q",
			event, neverSite, ended.State, ended.Error, cluster.MessageMachineDown)
	}
	y.shoal(1, "service", "update", "--force", "--detach", neverSite)
	y.waitNeverSite()
}

func (y yearLab) waitNeverSite() {
	y.waitFor(time.Minute, neverSite+" answers", func(context.Context) error { return y.askPort(neverSitePort) })
}

func (y yearLab) restartContainers() {
	containers := strings.Fields(y.shoal(1, "ps", "--quiet", "--filter", "name=sites_"))
	if want := len(policySites) + 1; len(containers) != want {
		y.t.Fatalf("got the containers %v, want %d", containers, want)
	}

	y.shoal(1, append([]string{"restart"}, containers...)...)
	y.waitPolicySites()
	y.waitNeverSite()
}

// bootAfter switches the server off and on again, and waits for the sites.
func (y yearLab) bootAfter(switchOff func(ctx context.Context, host int) error) {
	y.t.Helper()
	y.check(switchOff(y.t.Context(), 1))
	y.check(y.Start(y.t.Context(), 1))
	y.waitPolicySites()
}

// runOutOf fills the disk. The owner must be told, can still remove a service, and may try a reboot before making room.
func (y yearLab) runOutOf(fill func(host int) error, cause string) {
	y.waitDiskAlertsClear()
	y.shoal(1, "service", "create", "--detach", "--name", "culprit", "hello:1")
	y.waitRunning(1, "culprit", 1, time.Minute)

	y.wantAlertAfter(fill, cause)
	y.waitPolicySites()
	y.shoal(1, "service", "rm", "culprit")
	y.bootAfter(y.ShutDown)

	y.check(y.FreeDisk(1))
}

// loseWriteAccess turns the disk read-only. The daemon and the sites must last until a reboot repairs the disk.
func (y yearLab) loseWriteAccess() {
	y.waitDiskAlertsClear()
	y.wantAlertAfter(y.TurnReadOnly, causeReadOnly)
	y.wantRefusal(1, []string{causeReadOnly}, "service", "scale", "--detach", "sites_always=2")
	y.waitPolicySites()

	y.bootAfter(y.ShutDown) // this fails if the daemon has died
}

// waitDiskAlertsClear waits until the last fault is over for the owner, so that the next one is news.
func (y yearLab) waitDiskAlertsClear() {
	y.waitFor(3*time.Minute, "the disk's alerts clear", func(context.Context) error {
		if out, err := y.tryShoal(1, "alert", "ls"); err != nil || strings.Contains(out, "disk") {
			return fmt.Errorf("got %q and %v", out, err)
		}
		return nil
	})
}
