//go:build !race

package swarm

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

var yearDays = flag.Int("swarm.days", 16, "on how many days TestYearByTime switches its server on; at least 16")

const (
	calendarDay = 24 * time.Hour
	// dailyUptime is enough for a boot, the nightly job, and an alert to fire or clear.
	dailyUptime = 3 * time.Minute
	// monthlyUptime is enough for all that a daemon does once an hour.
	monthlyUptime = 70 * time.Minute
	// longBreak outlasts the node's certificate and the token.
	longBreak     = 130 * calendarDay
	tokenLifetime = 90 * calendarDay
)

// What happens on which day of each month.
const (
	releaseDay   = 1
	outageStarts = 2
	outageEnds   = 7
	daysInMonth  = 30
)

// yearPolicies has the restart policy of each site. With an hour's delay, a boot that counts as a failure shows.
var yearPolicies = map[string]swarm.RestartPolicy{
	"always":      {Condition: swarm.RestartPolicyConditionAny, Delay: new(time.Hour)},
	"on-failure":  {Condition: swarm.RestartPolicyConditionOnFailure},
	"one-attempt": {Condition: swarm.RestartPolicyConditionAny, MaxAttempts: new(uint64(1))},
}

// TestYearByTime runs one server that is switched off for most of each day, and once for months. Every day its sites
// and its nightly job must run. Its owner must hear of what is wrong, and of nothing else. Nothing may pile up.
func TestYearByTime(t *testing.T) {
	runScenarioWith(t, runOptions{HistorySize: "64MB"}, 1, 0, func(t *testing.T, w *world) {
		s := &unattendedServer{host: w.hosts[0], t: t}
		s.startReceivers()
		s.createWorkload()

		var halfTime map[string]int
		for s.day = 1; s.day <= *yearDays; s.day++ {
			nextBoot := time.Now().Truncate(calendarDay).Add(calendarDay)
			if s.day == *yearDays/2+1 {
				halfTime = s.takeCensus()
				nextBoot = nextBoot.Add(longBreak)
			}

			s.switchOffUntil(nextBoot)
			s.spendDay()
		}

		s.compareCensus(halfTime, s.takeCensus())
	})
}

// unattendedServer is the only host of a swarm, with its owner's receivers.
type unattendedServer struct {
	*host
	t   *testing.T
	day int

	inboxMu       sync.Mutex
	lastHeartbeat time.Time
	lastFiring    map[string]time.Time // by rule and subject, until the alert clears
}

// The alerts for which the test gives a reason.
const (
	outageAlert = "service-down broken"
	tokenAlert  = "token-expires ci"
	jobAlert    = "job-failed nightly" // for the runs that the long break has skipped
)

func isFirstDayAfterBreak(start time.Time) bool {
	return int((time.Since(start)-longBreak)/calendarDay) == *yearDays/2+1
}

func (s *unattendedServer) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var message struct {
		Alerts []struct {
			Status              string
			Labels, Annotations map[string]string
		}
	}
	_ = json.NewDecoder(r.Body).Decode(&message) // a heartbeat has no body

	s.inboxMu.Lock()
	defer s.inboxMu.Unlock()

	if r.Method == http.MethodGet {
		s.lastHeartbeat = time.Now()
	}
	for _, alert := range message.Alerts {
		key := alert.Labels["alertname"] + " " + alert.Labels["subject"]
		switch {
		case alert.Status != "firing":
			delete(s.lastFiring, key)
		case key == outageAlert, key == tokenAlert, key == jobAlert && isFirstDayAfterBreak(s.world.start):
			s.lastFiring[key] = time.Now()
		default:
			s.world.failf("got a false alarm at %v: %s: %v", time.Now(), key, alert.Annotations)
		}
	}
}

// startReceivers serves a webhook and a heartbeat on a machine that has no daemon, and is always on.
func (s *unattendedServer) startReceivers() {
	const address = "10.1.0.250"
	s.world.net.update(func() { s.world.net.up[address] = true })
	listener, err := s.world.net.listen(&process{host: &host{world: s.world, ip: address}}, ":80")
	s.must(err)

	s.lastFiring = map[string]time.Time{}
	server := &http.Server{Handler: s}
	server.SetKeepAlivesEnabled(false)
	go func() { _ = server.Serve(listener) }()
	s.t.Cleanup(func() { server.Close() })

	s.post("/secrets/create", map[string]any{"Name": "url", "Data": []byte("http://" + address)})
	for _, kind := range []string{"webhook", "heartbeat"} {
		s.post("/shoal/v1/alerts/receivers", map[string]string{"Name": kind, "Type": kind, "URLSecret": "url"})
	}
}

func (s *unattendedServer) createWorkload() {
	for name, policy := range yearPolicies {
		site := serviceSpec(name, name, 1)
		site.TaskTemplate.RestartPolicy = &policy
		s.post("/services/create", site)
	}

	job := swarm.ServiceSpec{Mode: swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}}
	job.Name = "nightly"
	job.Labels = map[string]string{"shoal.schedule": "1 0 * * *"}
	job.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: image, Args: []string{"exit 0"}}
	s.post("/services/create", job)

	s.post("/shoal/v1/team/serve", cluster.ConsoleSpec{SelfSigned: true, Port: 8443})
	s.post("/shoal/v1/tokens", cluster.TokenRequest{
		Name:      "ci",
		Roles:     []string{"viewer"},
		SessionID: strings.Repeat("db", 32),
		Lifetime:  tokenLifetime,
	})
	advanceTime(dailyUptime)
}

func (s *unattendedServer) post(path string, body any) {
	s.t.Helper()
	s.world.retryRequest(s.t, http.MethodPost, path, body)
}

func (s *unattendedServer) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("day %d: %v", s.day, err)
	}
}

// switchOffUntil shuts the server down, or on every third day cuts its power, and boots it at the given time.
func (s *unattendedServer) switchOffUntil(boot time.Time) {
	if s.day%3 == 0 {
		oldDisk := s.disk // a crash continues with a copy
		s.crash(false)
		s.must(os.RemoveAll(oldDisk))
	} else {
		s.shuttingDown.Store(true)
		s.stop()
		s.shuttingDown.Store(false)
	}

	// A real engine keeps its containers over a boot, and gives them this exit code.
	const exitUnobserved = 255
	for _, c := range s.runningTasks() {
		s.must(s.currentEngine().Crash(c.ID, exitUnobserved))
	}

	// Without a timer that ticks, virtual time passes at no cost.
	s.world.stopPolling()
	advanceTime(time.Until(boot))
	if !s.world.hasFailed() {
		s.world.trace = nil // the trace begins on the day of the first failure
	}
	s.world.startPolling()
	s.start()
}

func (s *unattendedServer) spendDay() {
	booted := time.Now()
	advanceTime(30 * time.Second)
	s.must(s.checkSites())

	uptime := dailyUptime
	switch s.day % daysInMonth {
	case releaseDay:
		s.updateSites()
		uptime = monthlyUptime
	case outageStarts:
		broken := serviceSpec("broken", "broken", 1)
		broken.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.labels.missing==yes"}}
		s.post("/services/create", broken)
	case outageEnds:
		s.world.retryRequest(s.t, http.MethodDelete, "/services/broken", nil)
	}
	advanceTime(time.Until(booted.Add(uptime)))

	if err := errors.Join(s.checkSites(), s.checkConsole(), s.checkNightlyJob(booted), s.checkInbox(booted)); err != nil {
		s.world.failf("day %d: %v", s.day, err)
	}
}

// updateSites releases a new version of the site that always restarts. The others keep their specs for good.
func (s *unattendedServer) updateSites() {
	var service swarm.Service
	s.must(s.get(s.t.Context(), "/services/always", &service))
	service.Spec.TaskTemplate.ContainerSpec.Env = []string{fmt.Sprint("DAY=", s.day)}
	s.post(fmt.Sprint("/services/always/update?version=", service.Version.Index), service.Spec)
}

func (s *unattendedServer) checkSites() error {
	var running []string
	for _, c := range s.runningTasks() {
		running = append(running, c.Labels["com.docker.swarm.service.name"])
	}

	for name := range yearPolicies {
		if !slices.Contains(running, name) {
			return fmt.Errorf("got containers of %v, want one of %s", running, name)
		}
	}
	return nil
}

// checkConsole verifies the console's certificate, as the owner's browser would.
func (s *unattendedServer) checkConsole() error {
	conn, err := s.world.net.dial(s.t.Context(), s.daemon(), s.ip+":8443")
	if err != nil {
		return err
	}
	defer conn.Close()

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.world.snapshot().Console().CA.Cert))
	s.must(conn.SetDeadline(time.Now().Add(time.Minute)))
	return tls.Client(conn, &tls.Config{RootCAs: roots, ServerName: s.ip}).Handshake()
}

func (s *unattendedServer) checkNightlyJob(booted time.Time) error {
	snap := s.world.snapshot()
	job, _ := snap.ServiceByName("nightly")

	runs := 0
	for task := range snap.TasksByService(job.ID) {
		if task.Status.State == swarm.TaskStateComplete && task.Status.Timestamp.After(booted) {
			runs++
		}
	}
	if runs != 1 {
		return fmt.Errorf("the nightly job has completed %d times today, want once", runs)
	}
	return nil
}

func (s *unattendedServer) checkInbox(booted time.Time) error {
	s.inboxMu.Lock()
	defer s.inboxMu.Unlock()

	dayOfMonth := s.day % daysInMonth
	isOutage := dayOfMonth > outageStarts && dayOfMonth < outageEnds
	tokenEndsSoon := time.Since(s.world.start) > tokenLifetime-13*calendarDay
	lastOfOutage := s.lastFiring[outageAlert]

	switch {
	case s.lastHeartbeat.Before(booted) && !isOutage:
		return fmt.Errorf("the last heartbeat came at %v, want one today", s.lastHeartbeat)
	case isOutage && time.Since(lastOfOutage) > calendarDay+dailyUptime:
		return fmt.Errorf("the last alert about the broken service came at %v, want one a day", lastOfOutage)
	case dayOfMonth >= outageEnds && !lastOfOutage.IsZero():
		return fmt.Errorf("the alert of %v has not cleared, although its service is gone", lastOfOutage)
	case tokenEndsSoon && s.lastFiring[tokenAlert].IsZero():
		return fmt.Errorf("got the alerts %v, want one about the token", s.lastFiring)
	}
	return nil
}

// takeCensus counts the records of each kind, and what else could pile up.
func (s *unattendedServer) takeCensus() map[string]int {
	containers, err := s.currentEngine().List(s.t.Context(), engine.ListOptions{All: true})
	s.must(err)

	census := map[string]int{"containers": len(containers), "goroutines": runtime.NumGoroutine()}
	for _, kind := range cluster.Kinds() {
		census[fmt.Sprint(kind)] = s.world.snapshot().Count(kind)
	}

	// Errors are of files that the daemon has just renamed.
	_ = filepath.WalkDir(s.disk, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			folder, _, _ := strings.Cut(strings.TrimPrefix(path, s.disk+"/"), "/")
			census["files in "+folder]++
		}
		return nil
	})
	return census
}

func (s *unattendedServer) compareCensus(halfTime, end map[string]int) {
	s.t.Logf("at half time: %v\nat the end: %v", halfTime, end)

	// The two days may differ by an outage and a few alerts. A leak of one a month exceeds this in the full run.
	const slack = 8
	allowedGrowth := map[string]int{
		"goroutines": 30,
		// Each site has a new task every day. Old metrics are deleted after an hour of uptime, so once a month.
		"files in history": len(yearPolicies) * daysInMonth,
		// The audit log keeps the owner's three changes a month, up to 20,000.
		fmt.Sprint(cluster.KindAudit): 3 * *yearDays / daysInMonth,
	}
	for what, count := range end {
		if limit := halfTime[what] + slack + allowedGrowth[what]; count > limit {
			s.t.Errorf("%s: got %d at half time and %d at the end, want at most %d", what, halfTime[what], count, limit)
		}
	}
}
