package deploy_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// In both stacks the program starts in five seconds, obeys its stop signal, and keeps a connection to a database. The
// proxy does not name it in depends_on. Its health check keeps the first deploy waiting until it listens.
const (
	directStack = `name: direct
services:
  db: {image: busybox, init: true, command: "nc -ll -p 5432 -e cat"}
  app:
    image: busybox
    init: true
    command: [sh, -c, %q]
    ports: ["8080:80"]
    volumes: ["data:/data"]
    depends_on: [db]
volumes: {data: }
`
	proxiedStack = `name: proxied
services:
  db: {image: busybox, init: true, command: "nc -ll -p 5432 -e cat"}
  proxy: {image: busybox, init: true, command: "nc -ll -p 80 -e nc app 80", ports: ["8081:80"]}
  app:
    image: busybox
    init: true
    command: [sh, -c, %q]
    healthcheck: {test: "wget -qO- 127.0.0.1/hostname"}
    depends_on: [db]
`
	slowStart = "sleep 5; (echo ping; sleep 9999) | nc db 5432 & "
)

// TestBadReleasesFailNoRequest logs the outages of a crash at the start and of a wrong port.
func TestBadReleasesFailNoRequest(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)

	var stacks sync.WaitGroup
	for port, file := range map[int]string{8080: directStack, 8081: proxiedStack} {
		stacks.Go(func() {
			t.Run(fmt.Sprint(port), func(t *testing.T) { deployBadReleases(tl.ForSubtest(t), file, port) })
		})
	}
	stacks.Wait()
}

func deployBadReleases(tl *e2e.TestLab, file string, port int) {
	deploy := func(script string) []string {
		return []string{"deploy", "-f", tl.WriteTempFile(fmt.Sprintf(file, slowStart+script))}
	}
	tl.CLI(1, deploy("exec httpd -f -h /etc -p 80")...)

	for _, bad := range []struct{ script, cause string }{
		{"exit 1", "non-zero exit (1)"},
		{"exec httpd -f -h /etc -p 81", "the program listens on 81; it has been idle for at least 10s"},
	} {
		stop := startPatientVisitors(tl, fmt.Sprintf("http://%s:%d/hostname", tl.Host(1).Addr, port))
		_, err := tl.TryCLI(1, deploy(bad.script)...)
		outage, failures := stop()
		tl.T.Logf("%s: no answer for %s\n%v", bad.script, outage.Round(100*time.Millisecond), err)

		printed := strings.Join(strings.Fields(fmt.Sprint(err)), " ")
		if !strings.Contains(printed, bad.cause) || !strings.Contains(printed, "was rolled back") {
			tl.T.Errorf("%s: want a rollback because of %q", bad.script, bad.cause)
		}
		if len(failures) > 0 {
			tl.T.Errorf("%s: %d requests have failed, the first with: %v", bad.script, len(failures), failures[0])
		}
	}
}

// startPatientVisitors sends two requests a second, each of which may take a minute. stop waits for them, and returns
// the longest time between two answers.
func startPatientVisitors(tl *e2e.TestLab, url string) (stop func() (outage time.Duration, failures []error)) {
	var (
		mu       sync.Mutex
		longest  time.Duration
		failed   []error
		visitors sync.WaitGroup
	)
	client, answeredAt := lab.HTTPClient(lab.ClientNamespace, time.Minute), time.Now()

	visit := func() {
		response, err := client.Get(url)
		if err == nil {
			_, err = io.Copy(io.Discard, response.Body)
			response.Body.Close()
		}
		if err == nil && response.StatusCode != http.StatusOK {
			err = fmt.Errorf("status %s", response.Status)
		}

		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			failed = append(failed, err)
			return
		}
		longest, answeredAt = max(longest, time.Since(answeredAt)), time.Now()
	}

	ctx, cancel := context.WithCancel(tl.T.Context())
	visitors.Go(func() {
		for tick := time.Tick(time.Second / 2); ctx.Err() == nil; <-tick {
			visitors.Go(visit)
		}
	})

	return func() (time.Duration, []error) {
		cancel()
		visitors.Wait()
		return longest, failed
	}
}

// TestAMovedPortIsJudgedByTheNewProxy changes the program and its proxy in one release.
func TestAMovedPortIsJudgedByTheNewProxy(t *testing.T) {
	const stack = `name: moved
services:
  proxy:
    image: busybox
    init: true
    command: nc -ll -p 80 -e nc app %d
    environment: {RELEASE: "%[2]d"}
    ports: ["8080:80"]
    depends_on: [app]
  app: {image: busybox, init: true, command: "httpd -f -h /etc -p %[2]d"}
`
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	deploy := func(called, listening int) error {
		file := tl.WriteTempFile(fmt.Sprintf(stack, called, listening))
		_, err := tl.Shoal(t.Context(), 1, "deploy", "--timeout", "3m", "-f", file)
		return err
	}
	tl.Check(deploy(80, 80))

	stop := startPatientVisitors(tl, fmt.Sprintf("http://%s:8080/hostname", tl.Host(1).Addr))
	defer stop()

	err := deploy(80, 81)
	printed := strings.Join(strings.Fields(fmt.Sprint(err)), " ")
	if !strings.Contains(printed, "the program listens on 81") || !strings.Contains(printed, "was rolled back") {
		t.Errorf("with a proxy that calls the old port: got %v, want a rollback because of port 81", err)
	}

	tl.Check(deploy(81, 81))
}
