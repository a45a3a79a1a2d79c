package swarm

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// CheckSleepStories checks what the guide to sleep promises beyond the table of events.
func CheckSleepStories(t *testing.T, client Client) {
	backUpOften := func(file mapping) {
		setKey(file, "volumes/data/labels/shoal.backup", "far */2 * * * *")
		setKey(file, "volumes/data/labels/shoal.before", "dump")
	}

	for _, story := range []struct {
		name     string
		editFile func(mapping)
		run      func(*site)
	}{
		{"background work", nil, (*site).workWithoutRequests},
		{"a stack that fails to wake", nil, (*site).failToWake},
		{"scheduled dumps", backUpOften, (*site).sleepThroughBackups},
		{"compose stop and start", nil, (*site).stopWhileAsleep},
		{"refusals", nil, (*site).deployWhatCannotWake},
	} {
		t.Run(story.name, func(t *testing.T) {
			runSite(t, client, asleep(), siteEvent{editFile: story.editFile}, story.run)
		})
	}
}

func (s *site) workWithoutRequests() {
	s.isBusy.Store(true)
	s.wantPage("before the work", newVisit())
	s.takeStarts()

	time.Sleep(2 * time.Minute)
	if got := s.outputOf(asViewer, "status", stackName); !strings.Contains(got, "has been at work") {
		s.world.failf("status does not say that the work keeps the stack awake:\n%s", got)
	}
	if s.findRunning(webService) == nil || len(s.takeStarts()) > 0 {
		s.world.failf("the work has been cut off")
	}

	s.isBusy.Store(false)
	s.waitForSleep()
}

func (s *site) failToWake() {
	s.waitForSleep()
	s.refusesStarts.Store(true)

	if w := s.send(0, newVisit()); w.Code != http.StatusServiceUnavailable {
		s.world.failf("got %d from a stack that cannot start, want 503", w.Code)
	}
	if s.try(asViewer, "status", stackName) == nil {
		s.world.failf("status succeeds although the stack has failed to wake")
	}
	began := time.Now()
	if err := s.try(asAdmin, "stack", "wake", stackName); err == nil || time.Since(began) > 30*time.Second {
		s.world.failf("stack wake has returned %v after %s, want an error soon", err, time.Since(began))
	}
	s.waitUntil(5*time.Minute, "an alert fires", func() bool {
		alerts := slices.Collect(store.List[*cluster.Alert](s.world.snapshot()))
		return slices.ContainsFunc(alerts, func(a *cluster.Alert) bool { return a.Firing() && a.Rule == "service-down" })
	})

	s.refusesStarts.Store(false)
	s.waitForSleep()
	s.wantPage("after the fault", newVisit())
}

// sleepThroughBackups wants one dump after each use, and no waking for the backups that are due later.
func (s *site) sleepThroughBackups() {
	for range 2 {
		s.waitForSleep()
		before := s.world.dumps.Load()
		s.waitUntil(3*time.Minute, "the stack has woken for a dump", func() bool { return s.world.dumps.Load() > before })
		s.waitForSleep()

		s.takeStarts()
		time.Sleep(7 * time.Minute)
		if started := s.takeStarts(); len(started) > 0 {
			s.world.failf("the backups of an unused stack have started %v", started)
		}
		for a := range store.List[*cluster.Alert](s.world.snapshot()) {
			if a.Firing() && strings.Contains(a.What, dataVolume) {
				s.world.failf("an alert fires: %s", a.What)
			}
		}

		s.wantPage("after the backups", newVisit())
	}
}

// stopWhileAsleep checks that a request does not start what a user has stopped.
func (s *site) stopWhileAsleep() {
	s.waitForSleep()
	s.admin("compose", "-p", stackName, "stop")
	time.Sleep(20 * time.Second)
	s.takeStarts()

	if w := s.send(0, newVisit()); w.Code != http.StatusServiceUnavailable || len(s.takeStarts()) > 0 {
		s.world.failf("got %d from a stopped stack, want 503 and no start", w.Code)
	}

	s.admin("compose", "-p", stackName, "start")
	s.wantPage("after compose start", newVisit())
	s.waitForSleep()
}

func (s *site) deployWhatCannotWake() {
	for want, edit := range map[string]func(mapping){
		"publishes a port":           withKey("services/db/ports", []string{"127.0.0.1:5432:5432"}),
		"stays awake, and depends":   withKey("services/web/deploy/labels/"+cluster.LabelSleepAfter, "off"),
		"no request could wake":      withKey("services/web/deploy/labels", mapping{cluster.LabelSleepAfter: "1m"}),
		"a duration from 10s to 30d": withKey("services/db/deploy/labels/"+cluster.LabelSleepAfter, "soon"),
	} {
		s.editFile = []func(mapping){addSleep, edit}
		if err := s.deploy(); err == nil || !strings.Contains(strings.Join(strings.Fields(err.Error()), " "), want) {
			s.world.failf("got the error %v, want a refusal with %q", err, want)
		}
	}
	s.wantPage("after the refusals", newVisit())
}
