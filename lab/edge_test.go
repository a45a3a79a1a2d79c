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

	"shoal.dev/shoal/lab"
)

const (
	edgeSite = "www.example.test"
	// edgeRequestInterval gives 200 requests a second from three clients of each of three hosts.
	edgeRequestInterval = 45 * time.Millisecond
)

// edgeLab is a lab whose swarm serves edgeSite with a certificate from the lab's authority.
type edgeLab struct {
	*testLab
	roots *x509.CertPool
}

func (tl *testLab) enableEdge(via int) edgeLab {
	tl.t.Helper()
	roots, err := tl.Command(tl.t.Context(), 0, "curl", "-sk", "https://"+lab.Authority+"/roots.pem").Output()
	file := filepath.Join(tl.t.TempDir(), "roots.pem")
	if err := errors.Join(err, os.WriteFile(file, roots, 0o644)); err != nil {
		tl.t.Fatal(err)
	}

	tl.shoal(via, "edge", "enable", "--email", "ops@example.test", "--ca", "https://"+lab.Authority+"/dir", "--ca-cert", file, "--dns-server", lab.DNSServer)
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

	resp, err := (&http.Client{Transport: transport, Timeout: 30 * time.Second}).Do(req)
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

// underRequests calls do while each host gets requests over new connections, HTTP/1.1 and HTTP/2. None may fail.
func (el edgeLab) underRequests(what string, hosts []int, withBodies bool, do func()) {
	el.t.Helper()
	ctx, cancel := context.WithCancel(el.t.Context())
	defer cancel()

	tr := &traffic{versions: map[string]int{}}
	var clients sync.WaitGroup
	for _, n := range hosts {
		fresh, kept, h2 := el.transportTo(el.Host(n).Addr), el.transportTo(el.Host(n).Addr), el.transportTo(el.Host(n).Addr6)
		fresh.DisableKeepAlives = true
		h2.ForceAttemptHTTP2 = true

		for _, transport := range []*http.Transport{fresh, kept, h2} {
			clients.Go(func() {
				defer transport.CloseIdleConnections()
				for tick := time.Tick(edgeRequestInterval); ctx.Err() == nil; <-tick {
					begin := time.Now()
					_, err := fetchSite(transport, edgeSite, withBodies && transport == kept)
					tr.record(begin, nil, err)
				}
			})
		}
	}

	do()
	cancel()
	clients.Wait()

	el.t.Logf("%s: %d requests answered, %d failed, the slowest took %s", what, tr.responses, len(tr.failed), tr.slowest.Round(time.Millisecond))
	if len(tr.failed) > 0 || tr.responses == 0 {
		el.t.Errorf("%s: %q", what, tr.failed[:min(10, len(tr.failed))])
	}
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

// upgradeEdges makes the program look replaced, and waits until the hosts have handed over.
func (el edgeLab) upgradeEdges(hosts []int) {
	old := map[int]int{}
	for _, n := range hosts {
		old[n] = el.edgePID(n)
	}

	if err := os.Chtimes(filepath.Join(el.Root, "bin", "shoal-edge"), time.Time{}, time.Now()); err != nil {
		el.t.Fatal(err)
	}

	for n, pid := range old {
		el.waitFor(time.Minute, "the old edge exits", func(context.Context) error {
			if _, err := os.Stat(fmt.Sprintf("/proc/%d", pid)); err == nil || el.edgePID(n) == pid {
				return fmt.Errorf("process %d on node%d is not replaced", pid, n)
			}
			return nil
		})
	}
}

// logDelays logs how soon a new site has its certificate, and how soon a running task gets requests.
func (el edgeLab) logDelays() {
	const host = "timed.example.test"
	begin := time.Now()
	el.shoal(1, "service", "create", "--detach", "--name", "timed", "--replicas", "0", "--http", host, "hello:1")
	el.waitFor(time.Minute, "the site has a certificate", func(context.Context) error {
		if _, err := el.fetchOnce(3, host); !strings.Contains(fmt.Sprint(err), "503 Service") {
			return fmt.Errorf("no 503 over HTTPS: %v", err)
		}
		return nil
	})
	el.t.Logf("a certificate %s after service create", time.Since(begin).Round(time.Millisecond))

	el.shoal(1, "service", "scale", "--detach", "timed=1")
	el.waitSite(3, host)
	served := time.Now()

	task := el.waitRunning(1, "timed", 1, time.Minute)[0]
	var running time.Time
	if err := running.UnmarshalJSON([]byte(el.shoal(1, "inspect", "--format", "{{json .Status.Timestamp}}", task.ID))); err != nil {
		el.t.Fatal(err)
	}
	el.t.Logf("a response %s after the task ran", served.Sub(running).Round(time.Millisecond))
}

// TestEdge follows a site through updates, upgrades and failures. `make edge` runs the long form.
func TestEdge(t *testing.T) {
	full := os.Getenv("SHOAL_EDGE_FULL") != ""
	updates, upgrades := 2, 2
	if full {
		updates, upgrades = 50, 20
	}

	tl := newTestLab(t, 3)
	tl.createSwarm(3, 3)
	all := []int{1, 2, 3}

	// The service predates the edge, as when it replaces Traefik.
	tl.shoal(1, "service", "create", "--quiet", "--name", "web", "--replicas", "3", "--update-monitor", "100ms",
		"--label", "traefik.http.routers.web.rule=Host(`"+edgeSite+"`)", "--label", "traefik.http.routers.web.tls.certresolver=le", "hello:1")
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

	if status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", el.edgePID(1))); !regexp.MustCompile(`(?s)CapPrm:\t0{16}.*NoNewPrivs:\t1`).Match(status) {
		t.Errorf("the edge keeps privileges: %v\n%s", err, status)
	}

	if env, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", el.edgePID(1))); strings.Contains(string(env), "PATH=") {
		t.Error("the edge has the daemon's environment")
	}

	if full {
		el.logDelays()
	}

	el.underRequests(fmt.Sprint(updates, " rolling updates"), all, true, func() {
		for i := range updates {
			order := []string{"stop-first", "start-first"}[i%2]
			tl.shoal(1, "service", "update", "--quiet", "--image", fmt.Sprint("hello:", 2-i%2), "--update-order", order, "--update-parallelism", "2", "web")
		}
	})

	el.underRequests(fmt.Sprint(upgrades, " upgrades of each edge"), all, true, func() {
		for range upgrades {
			el.upgradeEdges(all)
		}
	})

	leader := tl.waitLeader(1, time.Minute)
	pid := el.edgePID(leader)
	el.underRequests("the leader's daemon is killed", all, true, func() {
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
	el.underRequests("the leader's host is lost", rest, false, func() {
		if err := tl.Kill(t.Context(), lost); err != nil {
			t.Fatal(err)
		}
		tl.waitNodeStatus(rest[0], lost, "Down", time.Minute)
	})
	checkOrderedOnce(rest)

	if out := tl.shoal(rest[0], "edge", "ls"); !strings.Contains(out, fmt.Sprintf("node node%d: the node is down", lost)) {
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
