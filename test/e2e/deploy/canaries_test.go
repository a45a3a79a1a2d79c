package deploy_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// trialTimeout is ample for a trial of 45 s, its rollout, and a machine that is busy.
const trialTimeout = 3 * time.Minute

// visitors send requests to sites over HTTP, and note when they got errors.
type visitors struct {
	mu                    sync.Mutex
	failures              map[string]int // by service
	firstError, lastError time.Time
	stop                  func()
}

// visit sends so many requests a second, to the edges of the hosts and the sites of the services in turn.
func visit(tl *e2e.TestLab, perSecond rate.Limit, hosts []int, services ...string) *visitors {
	transport := &http.Transport{
		MaxIdleConnsPerHost: 100,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return lab.Dial(ctx, lab.ClientNamespace, network, addr)
		},
	}
	client := &http.Client{Transport: transport, Timeout: 10 * time.Second}

	ctx, cancel := context.WithCancel(tl.T.Context())
	var running sync.WaitGroup
	v := &visitors{failures: map[string]int{}}
	v.stop = func() {
		cancel()
		running.Wait()
		transport.CloseIdleConnections()
	}
	tl.T.Cleanup(v.stop)

	running.Go(func() {
		pace := rate.NewLimiter(perSecond, 1+int(perSecond/10))
		for i := 0; pace.Wait(ctx) == nil; i++ {
			addr := tl.Host(hosts[i/len(services)%len(hosts)]).Addr
			running.Go(func() { v.request(client, addr, services[i%len(services)]) })
		}
	})
	return v
}

func (v *visitors) request(client *http.Client, addr, service string) {
	if fetchPlainSite(client, addr, service) == nil {
		return
	}

	v.mu.Lock()
	defer v.mu.Unlock()

	v.failures[service]++
	v.lastError = time.Now()
	if v.firstError.IsZero() {
		v.firstError = v.lastError
	}
}

func fetchPlainSite(client *http.Client, addr, service string) error {
	req, err := http.NewRequest(http.MethodGet, "http://"+addr+"/", nil)
	if err != nil {
		return err
	}

	req.Host = strings.TrimPrefix(service, "s_") + ".example.test"
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", resp.Status, body)
	}
	return err
}

// createCanarySite creates a service whose updates have one canary with a quarter of the requests. The options end with
// the image and its arguments.
func createCanarySite(tl *e2e.TestLab, name string, options ...string) {
	tl.T.Helper()
	tl.CLI(1, slices.Concat([]string{
		"service", "create", "--detach", "--name", name, "--http", "http://" + name + ".example.test",
		"--update-canary", "1", "--update-canary-share", "25%", "--update-promote", "45s",
		"--update-order", "start-first", "--update-monitor", "1s",
	}, options)...)
}

// checkedSite is a service of a Compose file with a canary and a health check, given its name, replicas and arguments.
const checkedSite = `
  %[1]s:
    image: hello:1
    command: [%[3]s]
    healthcheck: {test: [CMD, /hello, -check], interval: 10s, start_period: 1m, start_interval: 1s}
    deploy:
      replicas: %[2]d
      update_config: {order: start-first, monitor: 1s}
      labels:
        shoal.http: http://%[1]s.example.test
        shoal.canary: 1
        shoal.canary.share: 25%%
        shoal.canary.promote: 45s
`

func waitPlainSites(tl *e2e.TestLab, hosts []int, services ...string) {
	tl.T.Helper()
	client := lab.HTTPClient(lab.ClientNamespace, 3*time.Second)
	for _, service := range services {
		for _, n := range hosts {
			tl.WaitFor(time.Minute, service+" responds", func(context.Context) error {
				return fetchPlainSite(client, tl.Host(n).Addr, service)
			})
		}
	}
}

// trialProgress is a part of the API's CanaryProgress.
type trialProgress struct {
	StartedAt time.Time
	Running   int
	Standing  struct {
		Canary  struct{ Requests int }
		Watched time.Duration
		Stopped time.Duration
		Why     string
	}
}

// waitTrial waits until the service's trial meets the condition, and returns it.
func waitTrial(tl *e2e.TestLab, via int, service, what string, cond func(trialProgress) bool) (p trialProgress) {
	tl.T.Helper()
	tl.WaitFor(trialTimeout, "the trial of "+service+" "+what, func(context.Context) error {
		out, err := tl.TryCLI(via, "service", "explain", "--format", "{{json .Canary}}", service)
		p = trialProgress{}
		if err != nil || json.Unmarshal([]byte(out), &p) != nil || !cond(p) {
			return fmt.Errorf("it is %s: %v", out, err)
		}
		return nil
	})
	return p
}

func hasCounted(p trialProgress) bool {
	return p.Standing.Canary.Requests > 0 && p.Standing.Watched > 0
}

// waitOutcome returns the state and message with which the service's update has ended.
func waitOutcome(tl *e2e.TestLab, service string) (outcome string) {
	tl.T.Helper()
	tl.WaitFor(trialTimeout, "the update of "+service+" ends", func(context.Context) (err error) {
		outcome, err = tl.TryCLI(1, "service", "inspect", service,
			"--format", "{{with .UpdateStatus}}{{.State}}: {{.Message}}{{end}}")
		if err == nil && !strings.Contains(outcome, "completed: ") {
			err = fmt.Errorf("it is %s", outcome)
		}
		return err
	})

	tl.T.Logf("%s: %s", service, outcome)
	return outcome
}

// TestAFailingVersionIsTakenBack updates to a version that passes its health check and fails every request.
func TestAFailingVersionIsTakenBack(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 2)
	tl.EnableEdge(1)
	edges := []int{1, 2}
	file := tl.WriteTempFile("services:" + fmt.Sprintf(checkedSite, "web", 3, ""))
	tl.CLI(1, "stack", "deploy", "--wait", "-c", file, "s")
	waitPlainSites(tl, edges, "s_web")

	before := tl.TaskIDs("s_web")
	v := visit(tl, e2e.EdgeRate, edges, "s_web")
	tl.WantRefusal(2, []string{"rolled back: canaries failed ", " requests, old tasks 0 of "},
		"service", "update", "--args", "-status 500", "s_web")
	waitOutcome(tl, "s_web")
	tl.WaitRunning(1, "s_web", 3, time.Minute)
	v.stop()

	exposed := v.lastError.Sub(v.firstError)
	t.Logf("%d requests failed, within %s", v.failures["s_web"], exposed.Round(100*time.Millisecond))
	if exposed > e2e.AllowForLoad(20*time.Second) {
		t.Errorf("requests failed for %s, want at most two rounds", exposed)
	}
	if after := tl.TaskIDs("s_web"); !slices.Equal(after, before) {
		t.Errorf("the tasks are %v, want the untouched %v", after, before)
	}
}

// TestEqualVersionsArePromoted updates twenty services side by side, first with their database and then without.
func TestEqualVersionsArePromoted(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.NeedSoftware()
	tl.CreateSwarm(2, 2)
	tl.EnableEdge(1)

	var services []string
	file := "services:\n  db: {image: 'redis:7', command: --protected-mode no}"
	for i := range 20 {
		services = append(services, fmt.Sprint("s_web", i))
		file += fmt.Sprintf(checkedSite, fmt.Sprint("web", i), 1, "-redis, 'db:6379'")
	}
	tl.CLI(1, "stack", "deploy", "--detach", "-c", tl.WriteTempFile(file), "s")

	edges := []int{1, 2}
	waitPlainSites(tl, edges, services...)
	visit(tl, e2e.EdgeRate, edges, services...)

	for _, dbReplicas := range []string{"1", "0"} {
		for _, name := range services {
			tl.CLI(1, "service", "update", "--detach", "--env-add", "RELEASE=with"+dbReplicas, name)
		}
		tl.CLI(1, "service", "scale", "--detach", "s_db="+dbReplicas)

		promoted := 0
		for _, name := range services {
			outcome := waitOutcome(tl, name)
			hadErrors := !strings.Contains(outcome, "canaries failed 0 of")
			if strings.Contains(outcome, "promoted after") && (hadErrors || dbReplicas == "1") {
				promoted++
			}
		}

		t.Logf("with %s replicas of the database, %d of 20 were promoted by their requests", dbReplicas, promoted)
		if promoted < 19 {
			t.Fail()
		}
	}
}

// TestCanaryEvents meets each event that decides a trial, or interrupts it. Hosts 1 to 3 are managers with an edge.
func TestCanaryEvents(t *testing.T) {
	tl := e2e.NewLab(t, 5)
	tl.CreateSwarm(5, 3)
	tl.EnableEdge(1)

	t.Run("outcomes", func(t *testing.T) { checkCanaryOutcomes(tl.ForSubtest(t)) })
	t.Run("interruptions", func(t *testing.T) { checkCanaryInterruptions(tl.ForSubtest(t)) })
}

func checkCanaryOutcomes(tl *e2e.TestLab) {
	const check = "traefik.http.services.checked.loadbalancer.healthcheck.path=/"
	cases := []struct {
		name         string
		create       []string
		args         string
		want         string
		hidesFailure bool // no visitor gets an error
	}{
		{"exits", []string{"--update-failure-action", "continue"}, "-unknown", "rollback completed: canary ", true},
		{"refuses", nil, "-addr :81", "rollback completed: canaries failed ", true},
		{"checked", []string{"--label", check}, "-status 500", "rollback completed: canaries failed ", false},
		{"slow", nil, "-delay 300ms", "rollback completed: canaries took over ", true},
		{"late", nil, "-start-delay 8s", "promoted after canaries failed 0 of ", false},
		{"missing", nil, "-status 404", "rollback completed: canaries answered 4xx ", false},
	}

	edges := []int{1, 2, 3}
	var visited []string
	for _, c := range cases {
		createCanarySite(tl, c.name, slices.Concat(c.create, []string{"--no-healthcheck", "hello:1"})...)
		visited = append(visited, c.name)
	}
	createCanarySite(tl, "quiet", "hello:1")
	tl.CLI(1, "service", "create", "--quiet", "--name", "inner", "--update-canary", "1", "--update-promote", "10s",
		"--update-monitor", "1s", "hello:1")

	waitPlainSites(tl, edges, append(visited, "quiet")...)
	v := visit(tl, e2e.EdgeRate, edges, visited...)
	for _, c := range cases {
		tl.CLI(1, "service", "update", "--detach", "--args", c.args, c.name)
	}
	tl.CLI(1, "service", "update", "--detach", "--image", "hello:2", "quiet")
	tl.CLI(1, "service", "update", "--detach", "--image", "hello:2", "inner")

	wantOutcome := func(service, want string) {
		if got := waitOutcome(tl, service); !strings.Contains(got, want) {
			tl.T.Errorf("%s: got %q, want %q", service, got, want)
		}
	}
	for _, c := range cases {
		wantOutcome(c.name, c.want)
	}
	wantOutcome("quiet", "promoted by health, since the canaries had no requests")
	wantOutcome("inner", "promoted by health, since no edge serves it")

	v.stop()
	for _, c := range cases {
		if n := v.failures[c.name]; c.hidesFailure && n > 0 {
			tl.T.Errorf("%s: %d requests failed, want none", c.name, n)
		}
	}
	tl.WaitOutput(1, "update-failed", "alert", "ls")
	tl.CLI(1, append([]string{"service", "rm", "quiet", "inner"}, visited...)...)
}

func checkCanaryInterruptions(tl *e2e.TestLab) {
	createCanarySite(tl, "web", "--update-promote", "manual", "--constraint", "node.role==worker", "--replicas", "2",
		"hello:1")
	edges := []int{1, 2, 3}
	waitPlainSites(tl, edges, "web")
	v := visit(tl, e2e.EdgeRate, edges, "web")

	tl.T.Log(tl.CLI(1, "service", "update", "--env-add", "RELEASE=2", "web"))
	hasLasted := func(p trialProgress) bool { return p.Standing.Watched > 20*time.Second }
	first := waitTrial(tl, 1, "web", "has lasted", hasLasted)

	// A newer template starts the time and the scores again.
	tl.CLI(1, "service", "update", "--detach", "--env-add", "RELEASE=3", "web")
	waitTrial(tl, 1, "web", "starts again", func(p trialProgress) bool {
		return p.StartedAt.After(first.StartedAt) && p.Standing.Watched < first.Standing.Watched
	})

	// A canary whose node is lost is replaced, and its errors are not the version's. The trial is past its warm-up.
	before := waitTrial(tl, 1, "web", "is warm", func(p trialProgress) bool {
		return p.Standing.Watched > 40*time.Second
	})
	lost := findCanaryHost(tl, "web")
	tl.Check(tl.Kill(tl.T.Context(), lost))
	before = waitTrial(tl, 1, "web", "goes on", func(p trialProgress) bool {
		return p.StartedAt.Equal(before.StartedAt) && p.Standing.Watched > before.Standing.Watched+20*time.Second
	})
	if host := findCanaryHost(tl, "web"); host == lost {
		tl.T.Errorf("the canary is still on node%d", host)
	}

	// A new leader starts the time and the scores again, for the same canary.
	leader := tl.WaitLeader(1, time.Minute)
	via := leader%3 + 1
	tl.Check(tl.StopDaemon(tl.T.Context(), leader))
	waitTrial(tl, via, "web", "has a new leader", func(p trialProgress) bool {
		return p.StartedAt.Equal(before.StartedAt) && hasCounted(p) && p.Standing.Watched < before.Standing.Watched
	})
	tl.Check(tl.Start(tl.T.Context(), leader))
	v.stop()

	// Without a report of an edge, and without a canary, the time stops.
	tl.WantRefusal(via, []string{"is down"}, "edge", "enable", "--constraint", "node.hostname=="+tl.Host(lost).Name)
	wantTimeStops(tl, via, "no edge reports")
	survivor := tl.Host(4 + 5 - lost).Name
	tl.CLI(via, "node", "update", "--availability", "drain", survivor)
	wantTimeStops(tl, via, "a canary was not running")

	tl.CLI(via, "node", "update", "--availability", "active", survivor)
	tl.CLI(via, "service", "promote", "--quiet", "web")
	tl.WaitRunning(via, "web", 2, time.Minute, lost)
}

func wantTimeStops(tl *e2e.TestLab, via int, why string) {
	tl.T.Helper()
	stopped := waitTrial(tl, via, "web", "stops", func(p trialProgress) bool { return p.Standing.Why == why })
	later := waitTrial(tl, via, "web", "has another round", func(p trialProgress) bool {
		return p.Standing.Stopped > stopped.Standing.Stopped
	})
	if later.Standing.Watched != stopped.Standing.Watched {
		tl.T.Errorf("%s, and the time went from %s to %s", why, stopped.Standing.Watched, later.Standing.Watched)
	}
}

// findCanaryHost returns the host of the service's one running canary.
func findCanaryHost(tl *e2e.TestLab, service string) (host int) {
	tl.T.Helper()
	name := tl.CLI(1, "service", "ps", "--filter", "label=shoal.canary-task", "--filter", "desired-state=running",
		"--format", "{{.Node}}", service)
	if _, err := fmt.Sscanf(name, "node%d", &host); err != nil {
		tl.T.Fatalf("the canary is on %q: %v", name, err)
	}
	return host
}
