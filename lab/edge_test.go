package lab_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/testsize"
)

const (
	edgeSite = "www.example.test"
	// edgeRate is the requests a second to all hosts together, and maxEdgeRequests limits those in flight.
	edgeRate        = 200
	maxEdgeRequests = 2000
)

// edgeLab is a lab whose swarm serves edgeSite with a certificate from the lab's authority.
type edgeLab struct {
	*testLab
	roots *x509.CertPool
}

func (tl *testLab) enableEdge(via int, options ...string) edgeLab {
	tl.t.Helper()
	roots, err := tl.Command(tl.t.Context(), 0, "curl", "-sk", "https://"+lab.Authority+"/roots.pem").Output()
	file := filepath.Join(tl.t.TempDir(), "roots.pem")
	if err := errors.Join(err, os.WriteFile(file, roots, 0o644)); err != nil {
		tl.t.Fatal(err)
	}

	if strings.Contains(tl.shoal(via, "edge", "enable", "--help"), "--yes") { // an earlier release does not ask
		options = append(options, "--yes")
	}
	tl.shoal(via, append([]string{
		"edge", "enable", "--email", "ops@example.test", "--ca", "https://" + lab.Authority + "/dir",
		"--ca-cert", file, "--dns-server", lab.DNSServer,
	}, options...)...)
	el := edgeLab{tl, x509.NewCertPool()}
	el.roots.AppendCertsFromPEM(roots)
	return el
}

// transportTo returns a transport that connects to port 443 of addr for every name.
func (el edgeLab) transportTo(addr string) *http.Transport {
	return &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: el.roots},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return lab.Dial(ctx, lab.ClientNamespace, network, net.JoinHostPort(addr, "443"))
		},
	}
}

// fetchSite requests a site and returns the serial number of its certificate. Neither the client nor the edge repeats
// a request with a body.
func fetchSite(transport *http.Transport, host string, withBody bool) (serial string, err error) {
	req, err := http.NewRequest(http.MethodGet, "https://"+host+"/healthz", nil)
	if err != nil {
		return "", err
	}
	if withBody {
		req.Body, req.ContentLength = io.NopCloser(strings.NewReader("x")), 1
	}

	resp, err := (&http.Client{Transport: transport, Timeout: 2 * time.Minute}).Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	if body, err := io.ReadAll(resp.Body); string(body) != "ok\n" {
		return "", fmt.Errorf("%s %q, %v (with a body: %v)", resp.Proto, body, err, withBody)
	}

	return resp.TLS.PeerCertificates[0].SerialNumber.String(), nil
}

func (el edgeLab) fetchOnce(n int, host string) (string, error) {
	transport := el.transportTo(el.Host(n).Addr)
	transport.DisableKeepAlives = true
	return fetchSite(transport, host, false)
}

func (el edgeLab) waitSite(n int, host string) (serial string) {
	el.t.Helper()
	el.waitFor(2*time.Minute, fmt.Sprintf("node%d serves %s", n, host), func(context.Context) (err error) {
		serial, err = el.fetchOnce(n, host)
		return err
	})
	return serial
}

// edgeClient is one way to send requests to a host.
type edgeClient struct {
	transport *http.Transport
	withBody  bool
}

// clientsOf returns clients with new connections, HTTP/1.1 and HTTP/2 for each host.
func (el edgeLab) clientsOf(hosts []int) (clients []edgeClient) {
	for _, n := range hosts {
		h := el.Host(n)
		fresh, kept, h2 := el.transportTo(h.Addr), el.transportTo(h.Addr), el.transportTo(h.Addr6)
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
	pace := rate.NewLimiter(edgeRate, 1)
	if testsize.IsFull() {
		requests.SetLimit(maxEdgeRequests)
		pace.SetBurst(edgeRate)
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
func (el edgeLab) underRequests(what string, hosts []int, hostLost bool, do func()) {
	el.t.Helper()
	ctx, cancel := context.WithCancel(el.t.Context())
	defer cancel()

	clients := el.clientsOf(hosts)
	if hostLost {
		for i := range clients {
			clients[i].transport.MaxConnsPerHost = 0
			clients[i].withBody = clients[i].withBody && testsize.IsFull() // the 502 takes a while
		}
	}

	tr, start := &traffic{versions: map[string]int{}}, time.Now()
	var lost, delayed window
	perSecond := make(chan float64, 1)
	go func() {
		perSecond <- sendRequests(ctx, clients, func(c edgeClient) {
			begin := time.Now()
			_, err := fetchSite(c.transport, edgeSite, c.withBody)
			if hostLost && c.withBody && strings.Contains(fmt.Sprint(err), "502 Bad") {
				lost.add(start, begin)
				return
			}
			if time.Since(begin) > time.Second {
				delayed.add(start, begin)
			}
			tr.record(begin, nil, err)
		})
	}()

	do()
	cancel()

	achieved := <-perSecond
	el.t.Logf("%s: %d requests answered at %.0f a second, %d failed, the slowest took %s",
		what, tr.responses, achieved, len(tr.failed), tr.slowest.Round(time.Millisecond))
	if hostLost {
		el.t.Logf("lost with the host: %s; answered after over a second: %s", &lost, &delayed)
	}
	if len(tr.failed) > 0 || tr.responses == 0 {
		el.t.Errorf("%s: %q", what, tr.failed[:min(10, len(tr.failed))])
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

var edgeStarted = regexp.MustCompile(`started the edge.*pid\W+(\d+)`)

// edgePID returns the edge that host n started last, or 0.
func (el edgeLab) edgePID(n int) (pid int) {
	log, _ := os.ReadFile(el.Host(n).Log)
	for _, m := range edgeStarted.FindAllSubmatch(log, -1) {
		pid, _ = strconv.Atoi(string(m[1]))
	}
	return pid
}

// copyEdgeProgram returns a copy of shoal-edge that a test may change. A change to the original would replace the
// edges of the labs that run beside this one.
func copyEdgeProgram(t *testing.T) string {
	t.Helper()
	program, err := os.ReadFile("../bin/shoal-edge")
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
func (el edgeLab) upgradeEdges(program string, hosts []int) {
	old := map[int]int{}
	for _, n := range hosts {
		old[n] = el.edgePID(n)
	}

	if err := os.Chtimes(program, time.Time{}, time.Now()); err != nil {
		el.t.Fatal(err)
	}

	for n, pid := range old {
		el.waitEdgeReplaced(n, pid)
	}
}

// waitEdgeReplaced waits until host n has started another edge, and the one with that process ID has exited.
func (el edgeLab) waitEdgeReplaced(n, pid int) {
	el.waitFor(time.Minute, "the old edge exits", func(context.Context) error {
		if _, err := os.Stat(fmt.Sprintf("/proc/%d", pid)); err == nil || el.edgePID(n) == pid {
			return fmt.Errorf("process %d on node%d is not replaced", pid, n)
		}
		return nil
	})
}

// logDelays logs how soon a new site has its certificate, and how soon a running task gets requests.
func (el edgeLab) logDelays() {
	const host = "timed.example.test"
	begin := time.Now()
	el.shoal(1, "service", "create", "--detach", "--name", "timed", "--replicas", "0", "--http", host,
		"--constraint", "node.hostname==node2", "--update-monitor", "100ms", "hello:1")
	el.waitFor(time.Minute, "the site has a certificate", func(context.Context) error {
		if _, err := el.fetchOnce(3, host); !strings.Contains(fmt.Sprint(err), "503 Service") {
			return fmt.Errorf("no 503 over HTTPS: %v", err)
		}
		return nil
	})
	el.t.Logf("a certificate %s after service create", time.Since(begin).Round(time.Millisecond))

	var delays []time.Duration
	for range 9 {
		delays = append(delays, el.timeFirstResponse(host).Round(time.Millisecond))
	}

	el.t.Logf("a response after a task ran: median %s of %s", slices.Sorted(slices.Values(delays))[4], delays)
}

// timeFirstResponse starts the only task of the service timed, and returns how long it ran before a request to
// another node reached it.
func (el edgeLab) timeFirstResponse(host string) time.Duration {
	transport := el.transportTo(el.Host(3).Addr)
	defer transport.CloseIdleConnections()

	waitUntil := func(serves bool) time.Time {
		deadline := time.Now().Add(time.Minute)
		for tick := time.Tick(2 * time.Millisecond); time.Now().Before(deadline); <-tick {
			if _, err := fetchSite(transport, host, false); (err == nil) == serves {
				return time.Now()
			}
		}
		el.t.Fatalf("%s: want serving to be %t", host, serves)
		return time.Time{}
	}

	waitUntil(false)
	el.shoal(1, "service", "scale", "--detach", "timed=1")
	served := waitUntil(true)

	var running time.Time
	task := el.waitRunning(1, "timed", 1, time.Minute)[0]
	stamp := el.shoal(1, "inspect", "--format", "{{json .Status.Timestamp}}", task.ID)
	if err := running.UnmarshalJSON([]byte(stamp)); err != nil {
		el.t.Fatal(err)
	}

	el.shoal(1, "service", "scale", "timed=0")
	return served.Sub(running)
}

// checkRenewal renews the site's certificate under load, and returns the new serial number. The change of settings
// that makes the leader ask for advice also makes the client a trusted proxy.
func (el edgeLab) checkRenewal(hosts []int, old string) (serial string) {
	if el.fetchAsBalancer(el.t.Context()) == nil {
		el.t.Error("the edge accepts the PROXY protocol from anyone")
	}

	el.waitFor(time.Minute, "the authority advises a renewal", el.adviseRenewal)
	el.underRequests("a renewal", hosts, false, func() {
		el.shoal(1, "edge", "enable", "--trusted-proxy", lab.ClientAddr)
		for _, n := range hosts {
			el.waitFor(2*time.Minute, "the certificate is renewed", func(context.Context) error {
				serial = el.waitSite(n, edgeSite)
				if serial == old {
					return errors.New("the old one serves")
				}
				return nil
			})
		}
	})

	el.waitFor(time.Minute, "the PROXY protocol names the client", el.fetchAsBalancer)
	return serial
}

// TestEdge follows a site through updates, upgrades and failures. `make test-long` runs the long form.
func TestEdge(t *testing.T) {
	full := testsize.IsFull()
	updates, upgrades := 2, 2
	if full {
		updates, upgrades = 50, 20
	}

	tl := openTestLab(t)
	program := copyEdgeProgram(t)
	tl.check(tl.Up(t.Context(), lab.Options{Nodes: 3, LogLevel: "debug", EdgePath: program}))
	tl.createSwarm(3, 3)
	all := []int{1, 2, 3}

	// The service predates the edge, as when it replaces Traefik.
	tl.shoal(1, "service", "create", "--quiet", "--name", "web", "--replicas", "3", "--update-monitor", "100ms",
		"--label", "traefik.http.routers.web.rule=Host(`"+edgeSite+"`)",
		"--label", "traefik.http.routers.web.tls.certresolver=le",
		"--label", "traefik.http.routers.web.service=web",
		"--label", "traefik.http.services.web.loadbalancer.server.port=80",
		"--label", "traefik.http.routers.rpc.rule=Host(`"+edgeSite+"`) && PathPrefix(`/grpc.`)",
		"--label", "traefik.http.routers.rpc.tls=true",
		"--label", "traefik.http.routers.rpc.service=rpc",
		"--label", "traefik.http.services.rpc.loadbalancer.server.scheme=h2c", "hello:1")
	el := tl.enableEdge(3)
	tl.waitUpdateStatus("web", "completed", time.Minute)

	serial := el.waitSite(1, edgeSite)
	checkOrderedOnce := func(hosts []int) {
		for _, n := range hosts {
			if got := el.waitSite(n, edgeSite); got != serial {
				t.Errorf("node%d has certificate %s, want %s", n, got, serial)
			}
		}
	}
	checkOrderedOnce(all)

	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", el.edgePID(1)))
	if !regexp.MustCompile(`(?s)CapPrm:\t0{16}.*NoNewPrivs:\t1`).Match(status) {
		t.Errorf("the edge keeps privileges: %v\n%s", err, status)
	}

	if env, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", el.edgePID(1))); strings.Contains(string(env), "PATH=") {
		t.Error("the edge has the daemon's environment")
	}

	if full {
		el.logDelays()
		serial = el.checkRenewal(all, serial)
	}

	el.underRequests(fmt.Sprint(updates, " rolling updates"), all, false, func() {
		for i := range updates {
			order := []string{"stop-first", "start-first"}[i%2]
			tl.shoal(1, "service", "update", "--quiet", "--image", fmt.Sprint("hello:", 2-i%2),
				"--update-order", order, "--update-parallelism", "2", "web")
		}
	})

	el.underRequests(fmt.Sprint(upgrades, " upgrades of each edge"), all, false, func() {
		for range upgrades {
			el.upgradeEdges(program, all)
		}
	})

	el.checkProtocols(all)

	leader := tl.waitLeader(1, time.Minute)
	pid := el.edgePID(leader)
	el.underRequests("the leader's daemon is killed", all, false, func() {
		if err := errors.Join(tl.KillDaemon(t.Context(), leader), tl.Start(t.Context(), leader)); err != nil {
			t.Fatal(err)
		}

		tl.waitFor(time.Minute, "a name is added", func(context.Context) error {
			_, err := tl.tryShoal(leader, "service", "update", "--detach", "--http", "new.example.test", "web")
			return err
		})
		el.waitSite(leader, "new.example.test")
	})
	if got := el.edgePID(leader); got != pid || pid == 0 {
		t.Fatalf("the edge was process %d, and is %d under the new daemon", pid, got)
	}

	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	checkOrderedOnce(all)

	lost := tl.waitLeader(1, time.Minute)
	rest := slices.DeleteFunc(slices.Clone(all), func(n int) bool { return n == lost })
	el.underRequests("the leader's host is lost", rest, true, func() {
		if err := tl.Kill(t.Context(), lost); err != nil {
			t.Fatal(err)
		}
		tl.waitNodeStatus(rest[0], lost, "Down", time.Minute)
	})
	checkOrderedOnce(rest)

	out := tl.shoal(rest[0], "edge", "ls")
	if !strings.Contains(out, fmt.Sprintf("node node%d: the node is down", lost)) {
		t.Errorf("edge ls does not name the lost node:\n%s", out)
	}

	tl.shoal(rest[0], "edge", "disable")
	tl.waitFor(time.Minute, "the port is closed", func(context.Context) error {
		if _, err := el.fetchOnce(rest[1], edgeSite); !errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Errorf("not refused: %v", err)
		}
		return nil
	})
}
