package lab_test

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
func (tl *testLab) visit(perSecond rate.Limit, hosts []int, services ...string) *visitors {
	transport := &http.Transport{
		MaxIdleConnsPerHost: 100,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return lab.Dial(ctx, lab.ClientNamespace, network, addr)
		},
	}
	client := &http.Client{Transport: transport, Timeout: 10 * time.Second}

	ctx, cancel := context.WithCancel(tl.t.Context())
	var running sync.WaitGroup
	v := &visitors{failures: map[string]int{}}
	v.stop = func() {
		cancel()
		running.Wait()
		transport.CloseIdleConnections()
	}
	tl.t.Cleanup(v.stop)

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
func (tl *testLab) createCanarySite(name string, options ...string) {
	tl.t.Helper()
	tl.shoal(1, slices.Concat([]string{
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

func (tl *testLab) waitPlainSites(hosts []int, services ...string) {
	tl.t.Helper()
	client := lab.HTTPClient(lab.ClientNamespace, 3*time.Second)
	for _, service := range services {
		for _, n := range hosts {
			tl.waitFor(time.Minute, service+" responds", func(context.Context) error {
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
func (tl *testLab) waitTrial(via int, service, what string, cond func(trialProgress) bool) (p trialProgress) {
	tl.t.Helper()
	tl.waitFor(trialTimeout, "the trial of "+service+" "+what, func(context.Context) error {
		out, err := tl.tryShoal(via, "service", "explain", "--format", "{{json .Canary}}", service)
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
func (tl *testLab) waitOutcome(service string) (outcome string) {
	tl.t.Helper()
	tl.waitFor(trialTimeout, "the update of "+service+" ends", func(context.Context) (err error) {
		outcome, err = tl.tryShoal(1, "service", "inspect", service,
			"--format", "{{with .UpdateStatus}}{{.State}}: {{.Message}}{{end}}")
		if err == nil && !strings.Contains(outcome, "completed: ") {
			err = fmt.Errorf("it is %s", outcome)
		}
		return err
	})

	tl.t.Logf("%s: %s", service, outcome)
	return outcome
}

func (tl *testLab) taskIDs(service string) []string {
	return strings.Fields(tl.shoal(1, "service", "ps", "--quiet", "--filter", "desired-state=running", service))
}

// TestAFailingVersionIsTakenBack updates to a version that passes its health check and fails every request.
func TestAFailingVersionIsTakenBack(t *testing.T) {
	tl := newTestLab(t, 2)
	tl.createSwarm(2, 2)
	tl.enableEdge(1)
	edges := []int{1, 2}
	file := tl.writeTempFile("services:" + fmt.Sprintf(checkedSite, "web", 3, ""))
	tl.shoal(1, "stack", "deploy", "--wait", "-c", file, "s")
	tl.waitPlainSites(edges, "s_web")

	before := tl.taskIDs("s_web")
	v := tl.visit(edgeRate, edges, "s_web")
	tl.wantRefusal(2, []string{"rolled back: canaries failed ", " requests, old tasks 0 of "},
		"service", "update", "--args", "-status 500", "s_web")
	tl.waitOutcome("s_web")
	tl.waitRunning(1, "s_web", 3, time.Minute)
	v.stop()

	exposed := v.lastError.Sub(v.firstError)
	t.Logf("%d requests failed, within %s", v.failures["s_web"], exposed.Round(100*time.Millisecond))
	if exposed > allowForLoad(20*time.Second) {
		t.Errorf("requests failed for %s, want at most two rounds", exposed)
	}
	if after := tl.taskIDs("s_web"); !slices.Equal(after, before) {
		t.Errorf("the tasks are %v, want the untouched %v", after, before)
	}
}

// TestEqualVersionsArePromoted updates twenty services side by side, first with their database and then without.
func TestEqualVersionsArePromoted(t *testing.T) {
	tl := newTestLab(t, 2)
	tl.needSoftware()
	tl.createSwarm(2, 2)
	tl.enableEdge(1)

	var services []string
	file := "services:\n  db: {image: 'redis:7', command: --protected-mode no}"
	for i := range 20 {
		services = append(services, fmt.Sprint("s_web", i))
		file += fmt.Sprintf(checkedSite, fmt.Sprint("web", i), 1, "-redis, 'db:6379'")
	}
	tl.shoal(1, "stack", "deploy", "--detach", "-c", tl.writeTempFile(file), "s")

	edges := []int{1, 2}
	tl.waitPlainSites(edges, services...)
	tl.visit(edgeRate, edges, services...)

	for _, dbReplicas := range []string{"1", "0"} {
		for _, name := range services {
			tl.shoal(1, "service", "update", "--detach", "--env-add", "RELEASE=with"+dbReplicas, name)
		}
		tl.shoal(1, "service", "scale", "--detach", "s_db="+dbReplicas)

		promoted := 0
		for _, name := range services {
			outcome := tl.waitOutcome(name)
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
	tl := newTestLab(t, 5)
	tl.createSwarm(5, 3)
	tl.enableEdge(1)

	t.Run("outcomes", func(t *testing.T) { tl.forSubtest(t).checkCanaryOutcomes() })
	t.Run("interruptions", func(t *testing.T) { tl.forSubtest(t).checkCanaryInterruptions() })
}

func (tl *testLab) checkCanaryOutcomes() {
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
		tl.createCanarySite(c.name, slices.Concat(c.create, []string{"--no-healthcheck", "hello:1"})...)
		visited = append(visited, c.name)
	}
	tl.createCanarySite("quiet", "hello:1")
	tl.shoal(1, "service", "create", "--quiet", "--name", "inner", "--update-canary", "1", "--update-promote", "10s",
		"--update-monitor", "1s", "hello:1")

	tl.waitPlainSites(edges, append(visited, "quiet")...)
	v := tl.visit(edgeRate, edges, visited...)
	for _, c := range cases {
		tl.shoal(1, "service", "update", "--detach", "--args", c.args, c.name)
	}
	tl.shoal(1, "service", "update", "--detach", "--image", "hello:2", "quiet")
	tl.shoal(1, "service", "update", "--detach", "--image", "hello:2", "inner")

	wantOutcome := func(service, want string) {
		if got := tl.waitOutcome(service); !strings.Contains(got, want) {
			tl.t.Errorf("%s: got %q, want %q", service, got, want)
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
			tl.t.Errorf("%s: %d requests failed, want none", c.name, n)
		}
	}
	tl.waitOutput(1, "update-failed", "alert", "ls")
	tl.shoal(1, append([]string{"service", "rm", "quiet", "inner"}, visited...)...)
}

func (tl *testLab) checkCanaryInterruptions() {
	tl.createCanarySite("web", "--update-promote", "manual", "--constraint", "node.role==worker", "--replicas", "2",
		"hello:1")
	edges := []int{1, 2, 3}
	tl.waitPlainSites(edges, "web")
	v := tl.visit(edgeRate, edges, "web")

	tl.t.Log(tl.shoal(1, "service", "update", "--env-add", "RELEASE=2", "web"))
	hasLasted := func(p trialProgress) bool { return p.Standing.Watched > 20*time.Second }
	first := tl.waitTrial(1, "web", "has lasted", hasLasted)

	// A newer template starts the time and the scores again.
	tl.shoal(1, "service", "update", "--detach", "--env-add", "RELEASE=3", "web")
	tl.waitTrial(1, "web", "starts again", func(p trialProgress) bool {
		return p.StartedAt.After(first.StartedAt) && p.Standing.Watched < first.Standing.Watched
	})

	// A canary whose node is lost is replaced, and its errors are not the version's. The trial is past its warm-up.
	before := tl.waitTrial(1, "web", "is warm", func(p trialProgress) bool {
		return p.Standing.Watched > 40*time.Second
	})
	lost := tl.findCanaryHost("web")
	tl.check(tl.Kill(tl.t.Context(), lost))
	before = tl.waitTrial(1, "web", "goes on", func(p trialProgress) bool {
		return p.StartedAt.Equal(before.StartedAt) && p.Standing.Watched > before.Standing.Watched+20*time.Second
	})
	if host := tl.findCanaryHost("web"); host == lost {
		tl.t.Errorf("the canary is still on node%d", host)
	}

	// A new leader starts the time and the scores again, for the same canary.
	leader := tl.waitLeader(1, time.Minute)
	via := leader%3 + 1
	tl.check(tl.StopDaemon(tl.t.Context(), leader))
	tl.waitTrial(via, "web", "has a new leader", func(p trialProgress) bool {
		return p.StartedAt.Equal(before.StartedAt) && hasCounted(p) && p.Standing.Watched < before.Standing.Watched
	})
	tl.check(tl.Start(tl.t.Context(), leader))
	v.stop()

	// Without a report of an edge, and without a canary, the time stops.
	tl.wantRefusal(via, []string{"is down"}, "edge", "enable", "--constraint", "node.hostname=="+tl.Host(lost).Name)
	tl.wantTimeStops(via, "no edge reports")
	survivor := tl.Host(4 + 5 - lost).Name
	tl.shoal(via, "node", "update", "--availability", "drain", survivor)
	tl.wantTimeStops(via, "a canary was not running")

	tl.shoal(via, "node", "update", "--availability", "active", survivor)
	tl.shoal(via, "service", "promote", "--quiet", "web")
	tl.waitRunning(via, "web", 2, time.Minute, lost)
}

func (tl *testLab) wantTimeStops(via int, why string) {
	tl.t.Helper()
	stopped := tl.waitTrial(via, "web", "stops", func(p trialProgress) bool { return p.Standing.Why == why })
	later := tl.waitTrial(via, "web", "has another round", func(p trialProgress) bool {
		return p.Standing.Stopped > stopped.Standing.Stopped
	})
	if later.Standing.Watched != stopped.Standing.Watched {
		tl.t.Errorf("%s, and the time went from %s to %s", why, stopped.Standing.Watched, later.Standing.Watched)
	}
}

// findCanaryHost returns the host of the service's one running canary.
func (tl *testLab) findCanaryHost(service string) (host int) {
	tl.t.Helper()
	name := tl.shoal(1, "service", "ps", "--filter", "label=shoal.canary-task", "--filter", "desired-state=running",
		"--format", "{{.Node}}", service)
	if _, err := fmt.Sscanf(name, "node%d", &host); err != nil {
		tl.t.Fatalf("the canary is on %q: %v", name, err)
	}
	return host
}
