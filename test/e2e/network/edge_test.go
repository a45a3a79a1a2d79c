package network_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

const maxEdgeRequests = 2000

// edgeClient is one way to send requests to a host.
type edgeClient struct {
	transport *http.Transport
	withBody  bool
}

// clientsOf returns clients with new connections, HTTP/1.1 and HTTP/2 for each host.
func clientsOf(el e2e.EdgeLab, hosts []int) (clients []edgeClient) {
	for _, n := range hosts {
		h := el.Host(n)
		fresh, kept, h2 := el.TransportTo(h.Addr), el.TransportTo(h.Addr), el.TransportTo(h.Addr6)
		fresh.DisableKeepAlives = true
		kept.MaxConnsPerHost = 1 // a spare connection may be closed as idle just as it is used
		h2.ForceAttemptHTTP2 = true
		clients = append(clients, edgeClient{fresh, false}, edgeClient{kept, true}, edgeClient{h2, false})
	}
	return clients
}

// sendRequests sends requests until ctx is done. In the long form a slow response does not lower the rate.
func sendRequests(ctx context.Context, clients []edgeClient, send func(edgeClient)) (perSecond float64) {
	var requests errgroup.Group
	requests.SetLimit(len(clients))
	pace := rate.NewLimiter(e2e.EdgeRate, 1)
	if testsize.IsFull() {
		requests.SetLimit(maxEdgeRequests)
		pace.SetBurst(e2e.EdgeRate)
	}

	begin, sent := time.Now(), 0
	for ; pace.Wait(ctx) == nil; sent++ {
		c := clients[sent%len(clients)]
		requests.Go(func() error { send(c); return nil })
	}

	perSecond = float64(sent) / time.Since(begin).Seconds()
	requests.Wait()
	for _, c := range clients {
		c.transport.CloseIdleConnections()
	}

	return perSecond
}

// underRequests calls do while the hosts get requests. None may fail, except that with hostLost, those with a body may
// get a 502: the edge cannot know whether a task on the lost host acted on them.
func underRequests(el e2e.EdgeLab, what string, hosts []int, hostLost bool, do func()) {
	el.T.Helper()
	ctx, cancel := context.WithCancel(el.T.Context())
	defer cancel()

	clients := clientsOf(el, hosts)
	if hostLost {
		for i := range clients {
			clients[i].transport.MaxConnsPerHost = 0
			clients[i].withBody = clients[i].withBody && testsize.IsFull() // the 502 takes a while
		}
	}

	tr, start := &e2e.Traffic{Versions: map[string]int{}}, time.Now()
	var lost, delayed window
	perSecond := make(chan float64, 1)
	go func() {
		perSecond <- sendRequests(ctx, clients, func(c edgeClient) {
			begin := time.Now()
			_, err := e2e.FetchSite(c.transport, e2e.EdgeSite, c.withBody)
			if hostLost && c.withBody && strings.Contains(fmt.Sprint(err), "502 Bad") {
				lost.add(start, begin)
				return
			}
			if time.Since(begin) > time.Second {
				delayed.add(start, begin)
			}
			tr.Record(begin, nil, err)
		})
	}()

	do()
	cancel()

	achieved := <-perSecond
	el.T.Logf("%s: %d requests answered at %.0f a second, %d failed, the slowest took %s",
		what, tr.Responses, achieved, len(tr.Failed), tr.Slowest.Round(time.Millisecond))
	if hostLost {
		el.T.Logf("lost with the host: %s; answered after over a second: %s", &lost, &delayed)
	}
	if len(tr.Failed) > 0 || tr.Responses == 0 {
		el.T.Errorf("%s: %q", what, tr.Failed[:min(10, len(tr.Failed))])
	}
}

// window describes the requests that a fault affected.
type window struct {
	mu                sync.Mutex
	count             int
	lastSent, longest time.Duration
}

func (w *window) add(fault, sent time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.count++
	w.lastSent = max(w.lastSent, sent.Sub(fault))
	w.longest = max(w.longest, time.Since(sent))
}

func (w *window) String() string {
	return fmt.Sprintf("%d requests, sent in the first %.1f s, which took up to %.1f s",
		w.count, w.lastSent.Seconds(), w.longest.Seconds())
}

// copyEdgeProgram returns a copy of shoal-edge that a test may change. A change to the original would replace the
// edges of the labs that run beside this one.
func copyEdgeProgram(t *testing.T) string {
	t.Helper()
	program, err := os.ReadFile("../../../bin/shoal-edge")
	if err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(t.TempDir(), "shoal-edge")
	if err := os.WriteFile(path, program, 0o755); err != nil {
		t.Fatal(err)
	}

	return path
}

// upgradeEdges makes the program look replaced, and waits until the hosts have handed over.
func upgradeEdges(el e2e.EdgeLab, program string, hosts []int) {
	old := map[int]int{}
	for _, n := range hosts {
		old[n] = el.EdgePID(n)
	}

	if err := os.Chtimes(program, time.Time{}, time.Now()); err != nil {
		el.T.Fatal(err)
	}

	for n, pid := range old {
		el.WaitEdgeReplaced(n, pid)
	}
}

// logDelays logs how soon a new site has its certificate, and how soon a running task gets requests.
func logDelays(el e2e.EdgeLab) {
	const host = "timed.example.test"
	begin := time.Now()
	el.CLI(1, "service", "create", "--detach", "--name", "timed", "--replicas", "0", "--http", host,
		"--constraint", "node.hostname==node2", "--update-monitor", "100ms", "hello:1")
	el.WaitFor(time.Minute, "the site has a certificate", func(context.Context) error {
		if _, err := el.FetchOnce(3, host); !strings.Contains(fmt.Sprint(err), "503 Service") {
			return fmt.Errorf("no 503 over HTTPS: %v", err)
		}
		return nil
	})
	el.T.Logf("a certificate %s after service create", time.Since(begin).Round(time.Millisecond))

	var delays []time.Duration
	for range 9 {
		delays = append(delays, timeFirstResponse(el, host).Round(time.Millisecond))
	}

	el.T.Logf("a response after a task ran: median %s of %s", slices.Sorted(slices.Values(delays))[4], delays)
}

// timeFirstResponse starts the only task of the service timed, and returns how long it ran before a request to
// another node reached it.
func timeFirstResponse(el e2e.EdgeLab, host string) time.Duration {
	transport := el.TransportTo(el.Host(3).Addr)
	defer transport.CloseIdleConnections()

	waitUntil := func(serves bool) time.Time {
		deadline := time.Now().Add(time.Minute)
		for tick := time.Tick(2 * time.Millisecond); time.Now().Before(deadline); <-tick {
			if _, err := e2e.FetchSite(transport, host, false); (err == nil) == serves {
				return time.Now()
			}
		}
		el.T.Fatalf("%s: want serving to be %t", host, serves)
		return time.Time{}
	}

	waitUntil(false)
	el.CLI(1, "service", "scale", "--detach", "timed=1")
	served := waitUntil(true)

	var running time.Time
	task := el.WaitRunning(1, "timed", 1, time.Minute)[0]
	stamp := el.CLI(1, "inspect", "--format", "{{json .Status.Timestamp}}", task.ID)
	if err := running.UnmarshalJSON([]byte(stamp)); err != nil {
		el.T.Fatal(err)
	}

	el.CLI(1, "service", "scale", "timed=0")
	return served.Sub(running)
}

// checkRenewal renews the site's certificate under load, and returns the new serial number. The change of settings
// that makes the leader ask for advice also makes the client a trusted proxy.
func checkRenewal(el e2e.EdgeLab, hosts []int, old string) (serial string) {
	if fetchAsBalancer(el, el.T.Context()) == nil {
		el.T.Error("the edge accepts the PROXY protocol from anyone")
	}

	el.WaitFor(time.Minute, "the authority advises a renewal",
		func(ctx context.Context) error { return adviseRenewal(el, ctx) })
	underRequests(el, "a renewal", hosts, false, func() {
		el.CLI(1, "edge", "enable", "--trusted-proxy", lab.ClientAddr)
		for _, n := range hosts {
			el.WaitFor(2*time.Minute, "the certificate is renewed", func(context.Context) error {
				serial = el.WaitSite(n, e2e.EdgeSite)
				if serial == old {
					return errors.New("the old one serves")
				}
				return nil
			})
		}
	})

	el.WaitFor(time.Minute, "the PROXY protocol names the client",
		func(ctx context.Context) error { return fetchAsBalancer(el, ctx) })
	return serial
}

// TestEdge follows a site through updates, upgrades and failures. `make test-long` runs the long form.
func TestEdge(t *testing.T) {
	full := testsize.IsFull()
	updates, upgrades := 2, 2
	if full {
		updates, upgrades = 50, 20
	}

	tl := e2e.OpenLab(t)
	program := copyEdgeProgram(t)
	tl.Check(tl.Up(t.Context(), lab.Options{Nodes: 3, LogLevel: "debug", EdgePath: program}))
	tl.CreateSwarm(3, 3)
	all := []int{1, 2, 3}

	// The service predates the edge, as when it replaces Traefik.
	tl.CLI(1, "service", "create", "--quiet", "--name", "web", "--replicas", "3", "--update-monitor", "100ms",
		"--label", "traefik.http.routers.web.rule=Host(`"+e2e.EdgeSite+"`)",
		"--label", "traefik.http.routers.web.tls.certresolver=le",
		"--label", "traefik.http.routers.web.service=web",
		"--label", "traefik.http.services.web.loadbalancer.server.port=80",
		"--label", "traefik.http.routers.rpc.rule=Host(`"+e2e.EdgeSite+"`) && PathPrefix(`/grpc.`)",
		"--label", "traefik.http.routers.rpc.tls=true",
		"--label", "traefik.http.routers.rpc.service=rpc",
		"--label", "traefik.http.services.rpc.loadbalancer.server.scheme=h2c", "hello:1")
	el := tl.EnableEdge(3)
	tl.WaitUpdateStatus("web", "completed", time.Minute)

	serial := el.WaitSite(1, e2e.EdgeSite)
	checkOrderedOnce := func(hosts []int) {
		for _, n := range hosts {
			if got := el.WaitSite(n, e2e.EdgeSite); got != serial {
				t.Errorf("node%d has certificate %s, want %s", n, got, serial)
			}
		}
	}
	checkOrderedOnce(all)

	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", el.EdgePID(1)))
	if !regexp.MustCompile(`(?s)CapPrm:\t0{16}.*NoNewPrivs:\t1`).Match(status) {
		t.Errorf("the edge keeps privileges: %v\n%s", err, status)
	}

	if env, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", el.EdgePID(1))); strings.Contains(string(env), "PATH=") {
		t.Error("the edge has the daemon's environment")
	}

	if full {
		logDelays(el)
		serial = checkRenewal(el, all, serial)
	}

	underRequests(el, fmt.Sprint(updates, " rolling updates"), all, false, func() {
		for i := range updates {
			order := []string{"stop-first", "start-first"}[i%2]
			tl.CLI(1, "service", "update", "--quiet", "--image", fmt.Sprint("hello:", 2-i%2),
				"--update-order", order, "--update-parallelism", "2", "web")
		}
	})

	underRequests(el, fmt.Sprint(upgrades, " upgrades of each edge"), all, false, func() {
		for range upgrades {
			upgradeEdges(el, program, all)
		}
	})

	checkProtocols(el, all)

	leader := tl.WaitLeader(1, time.Minute)
	pid := el.EdgePID(leader)
	underRequests(el, "the leader's daemon is killed", all, false, func() {
		if err := errors.Join(tl.KillDaemon(t.Context(), leader), tl.Start(t.Context(), leader)); err != nil {
			t.Fatal(err)
		}

		tl.WaitFor(time.Minute, "a name is added", func(context.Context) error {
			_, err := tl.TryCLI(leader, "service", "update", "--detach", "--http", "new.example.test", "web")
			return err
		})
		el.WaitSite(leader, "new.example.test")
	})
	if got := el.EdgePID(leader); got != pid || pid == 0 {
		t.Fatalf("the edge was process %d, and is %d under the new daemon", pid, got)
	}

	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	checkOrderedOnce(all)

	lost := tl.WaitLeader(1, time.Minute)
	rest := slices.DeleteFunc(slices.Clone(all), func(n int) bool { return n == lost })
	underRequests(el, "the leader's host is lost", rest, true, func() {
		if err := tl.Kill(t.Context(), lost); err != nil {
			t.Fatal(err)
		}
		tl.WaitNodeStatus(rest[0], lost, "Down", time.Minute)
	})
	checkOrderedOnce(rest)

	out := tl.CLI(rest[0], "edge", "ls")
	if !strings.Contains(out, fmt.Sprintf("node node%d: the node is down", lost)) {
		t.Errorf("edge ls does not name the lost node:\n%s", out)
	}

	tl.CLI(rest[0], "edge", "disable")
	tl.WaitFor(time.Minute, "the port is closed", func(context.Context) error {
		if _, err := el.FetchOnce(rest[1], e2e.EdgeSite); !errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Errorf("not refused: %v", err)
		}
		return nil
	})
}
