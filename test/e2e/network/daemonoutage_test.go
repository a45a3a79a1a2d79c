package network_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

const (
	daemonHang = 30 * time.Second
	// outageRequestTimeout is shorter than daemonHang, so that a request which waits for the daemon fails.
	outageRequestTimeout = 25 * time.Second
)

// outageLab is one server with the guestbook, and checks that must hold whatever happens to its daemon.
type outageLab struct {
	e2e.PreviewLab
	checks map[string]func() error
}

// TestRequestsDoNotDependOnTheDaemon visits the guestbook, which resolves its database's name for every request, while
// the daemon restarts, crashes, hangs and is upgraded. A task's egress list must hold meanwhile.
func TestRequestsDoNotDependOnTheDaemon(t *testing.T) {
	ol := newOutageLab(t)
	ctx := t.Context()
	first := ol.waitForDNSServer(0)

	ol.wantNoFailure("restart", func() {
		ol.Check(ol.StopDaemon(ctx, 1))
		ol.Check(ol.Start(ctx, 1))
	})
	ol.wantNoFailure("kill -9", func() {
		ol.Check(ol.KillDaemon(ctx, 1))
		<-time.After(2 * time.Second) // the unit's RestartSec
		ol.Check(ol.Start(ctx, 1))
	})
	ol.wantNoFailure("SIGSTOP", func() {
		ol.Check(ol.Freeze(1))
		<-time.After(daemonHang)
		ol.Check(ol.Thaw(1))
	})
	if got := ol.waitForDNSServer(0); got != first {
		t.Errorf("the DNS server is process %d, want %d as at first", got, first)
	}

	ol.wantNoFailure("upgrade", func() {
		ol.Check(ol.ReplaceDaemon(1, ol.copyDaemon()))
		ol.waitForDNSServer(first)
	})
	ol.wantNoFailure("kill -9 of the DNS server", func() {
		upgraded := ol.waitForDNSServer(first)
		ol.Check(syscall.Kill(upgraded, syscall.SIGKILL))
		ol.wantUnprivileged(ol.waitForDNSServer(upgraded))
	})
}

// TestUpgradeReplacesDNSServer replaces the server of the release before while a task looks up names. The task has a
// resolver of its own, which only root can reach.
func TestUpgradeReplacesDNSServer(t *testing.T) {
	old := filepath.Join(e2e.FindPrevious(t), "shoald")
	ol := outageLab{PreviewLab: e2e.PreviewLab{FollowLab: e2e.FollowLab{TestLab: e2e.NewLab(t, 1)}}}
	ol.Check(ol.ReplaceDaemon(1, old))
	ol.CLI(1, "swarm", "init", "--advertise-addr", ol.Host(1).Addr)
	ol.CLI(1, "network", "create", "--driver", "overlay", "net")
	ol.CLI(1, "service", "create", "--quiet", "--detach", "--name", "app", "--network", "net", "--dns", "127.0.0.1",
		"busybox", "sleep", "9999")
	ol.WaitRunning(1, "app", 1, 2*time.Minute)

	id := strings.TrimSpace(ol.CLI(1, "ps", "--quiet", "--filter", "name=app"))
	namespace := "/proc/" + strings.TrimSpace(ol.CLI(1, "inspect", "--format", "{{.State.Pid}}", id)) + "/ns/net"
	ol.serveEmptyAnswers(namespace)
	ol.checks = map[string]func() error{
		"a service's name": func() error { return lookUpWithin(namespace, "app.") },
		"an outside name":  func() error { return lookUpWithin(namespace, "outside.test.") },
	}

	server := ol.waitForDNSServer(0)
	ol.repeatChecks("upgrade", func() {
		ol.Check(ol.ReplaceDaemon(1, filepath.Join(ol.Root, "bin/shoald")))
		server = ol.waitForDNSServer(server)
	})
	ol.wantUnprivileged(server)

	ol.repeatChecks("restart", func() {
		ol.Check(ol.KillDaemon(t.Context(), 1))
		for _, check := range ol.checks {
			ol.Check(check())
		}
		ol.Check(ol.Start(t.Context(), 1))
	})
	if got := ol.waitForDNSServer(0); got != server {
		t.Errorf("after a restart the DNS server is process %d, want %d", got, server)
	}

	ol.repeatChecks("downgrade", func() {
		ol.Check(ol.ReplaceDaemon(1, old))
		ol.waitForDNSServer(server)
	})
}

// serveEmptyAnswers starts a name server on the loopback interface of a namespace.
func (ol outageLab) serveEmptyAnswers(namespace string) {
	answer := func(w dns.ResponseWriter, q *dns.Msg) { _ = w.WriteMsg(new(dns.Msg).SetReply(q)) }
	server := &dns.Server{Handler: dns.HandlerFunc(answer)}
	ol.Check(lab.Within(namespace, func() (err error) {
		server.PacketConn, err = net.ListenPacket("udp4", "127.0.0.1:53")
		return err
	}))

	ol.T.Cleanup(func() { server.PacketConn.Close() })
	go func() { _ = server.ActivateAndServe() }()
}

// lookUpWithin sends one query from a container's namespace, and does not repeat it.
func lookUpWithin(namespace, name string) error {
	return lab.Within(namespace, func() error {
		client := dns.Client{Timeout: outageRequestTimeout}
		r, _, err := client.Exchange(new(dns.Msg).SetQuestion(name, dns.TypeA), "127.0.0.11:53")
		if err == nil && r.Rcode != dns.RcodeSuccess {
			err = fmt.Errorf("got %s, want an answer", dns.RcodeToString[r.Rcode])
		}
		return err
	})
}

// wantUnprivileged waits, because a new server has its name before it gets its first update and gives up root.
func (ol outageLab) wantUnprivileged(pid int) {
	ol.WaitFor(time.Minute, "the DNS server is not root", func(context.Context) error {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if err != nil {
			return err
		}

		for _, want := range []string{"Uid:\t65530\t65530\t65530", "CapPrm:\t0000000000000000", "NoNewPrivs:\t1"} {
			if !strings.Contains(string(status), want) {
				return fmt.Errorf("its status lacks %q:\n%s", want, status)
			}
		}
		return nil
	})
}

func newOutageLab(t *testing.T) outageLab {
	ol := outageLab{e2e.NewPreviewLab(t, 1), map[string]func() error{}}
	addr := ol.Host(1).Addr
	for url, client := range map[string]*http.Client{
		"http://" + addr + ":8080": lab.HTTPClient(lab.ClientNamespace, outageRequestTimeout),
		"https://" + e2e.EdgeSite:  {Transport: ol.Edge.TransportTo(addr), Timeout: outageRequestTimeout},
	} {
		ol.checks[url] = func() error {
			page, err := e2e.ReadPage(client.Get(url))
			if err == nil && !strings.Contains(page, e2e.GuestSecret) {
				err = fmt.Errorf("the page lacks the database's rows: %s", page)
			}
			return err
		}
	}

	ol.addEgressChecks()
	for name, check := range ol.checks {
		ol.WaitFor(2*time.Minute, name, func(context.Context) error { return check() })
	}
	return ol
}

// addEgressChecks starts a task that may reach one of two ports on the lab's client.
func (ol outageLab) addEgressChecks() {
	allowed, forbidden := ol.listenOnClient(), ol.listenOnClient()
	ol.CLI(1, "service", "create", "--quiet", "--detach", "--name", "limited", "--network", "cafe_default",
		"--label", "shoal.egress="+allowed, "busybox", "sleep", "9999")
	ol.WaitRunning(1, "limited", 1, 2*time.Minute)

	id := strings.TrimSpace(ol.CLI(1, "ps", "--quiet", "--filter", "name=limited"))
	pid := strings.TrimSpace(ol.CLI(1, "inspect", "--format", "{{.State.Pid}}", id))
	connect := func(addr string, timeout time.Duration) error {
		return lab.Within("/proc/"+pid+"/ns/net", func() error {
			conn, err := net.DialTimeout("tcp", addr, timeout)
			if err != nil {
				return err
			}
			return conn.Close()
		})
	}

	ol.checks["allowed egress"] = func() error { return connect(allowed, outageRequestTimeout) }
	ol.checks["forbidden egress"] = func() error {
		if connect(forbidden, 100*time.Millisecond) == nil {
			return errors.New("the task has connected")
		}
		return nil
	}
}

// listenOnClient returns an address of the lab's client that accepts connections.
func (ol outageLab) listenOnClient() string {
	var listener net.Listener
	ol.Check(lab.Within("/run/netns/"+lab.ClientNamespace, func() (err error) {
		listener, err = net.Listen("tcp", lab.ClientAddr+":0")
		return err
	}))

	ol.T.Cleanup(func() { listener.Close() })
	go func() { _ = http.Serve(listener, http.NotFoundHandler()) }()
	return listener.Addr().String()
}

// wantNoFailure repeats all checks during an event, and until the daemon has run a task again.
func (ol outageLab) wantNoFailure(event string, do func()) {
	ol.repeatChecks(event, func() {
		do()
		ol.WaitFor(3*time.Minute, "a new task reaches the guestbook by name", func(context.Context) error {
			_, err := ol.TryCLI(1, "service", "run", "limited", "wget", "-qO-", "http://cafe_web:8000/")
			return err
		})
	})
}

// repeatChecks repeats all checks during an event. None may fail.
func (ol outageLab) repeatChecks(event string, do func()) {
	var checkers sync.WaitGroup
	defer checkers.Wait()
	var isOver atomic.Bool
	defer isOver.Store(true)

	for name, check := range ol.checks {
		checkers.Go(func() {
			count, slowest := 0, time.Duration(0)
			for tick := time.Tick(100 * time.Millisecond); count < 20 || !isOver.Load(); <-tick {
				begin := time.Now()
				if err := check(); err != nil {
					ol.T.Errorf("%s: %s failed at %s: %v", event, name, begin.Format(time.StampMilli), err)
					return
				}
				count, slowest = count+1, max(slowest, time.Since(begin))
			}
			ol.T.Logf("%s: %s passed %d times, the slowest in %v", event, name, count, slowest)
		})
	}

	do()
}

// copyDaemon returns a copy of shoald with the other programs beside it. Like an upgraded one, it is another file.
func (ol outageLab) copyDaemon() string {
	dir := filepath.Join(ol.Host(1).Dir, "upgraded")
	ol.Check(os.Mkdir(dir, 0o755))
	programs, err := filepath.Glob(filepath.Join(ol.Root, "bin", "*shoal*"))
	ol.Check(err)

	for _, program := range programs {
		if name := filepath.Base(program); name == "shoald" {
			ol.Check(exec.Command("cp", program, dir).Run())
		} else {
			ol.Check(os.Symlink(program, filepath.Join(dir, name)))
		}
	}
	return filepath.Join(dir, "shoald")
}

// waitForDNSServer waits until the host has exactly one DNS server, which is not the process old, and returns its ID.
func (ol outageLab) waitForDNSServer(old int) (pid int) {
	host, err := os.Stat("/run/netns/" + ol.Host(1).Namespace)
	ol.Check(err)

	ol.WaitFor(time.Minute, "the host has one DNS server", func(context.Context) error {
		var found []int
		processes, _ := filepath.Glob("/proc/[0-9]*")
		for _, dir := range processes {
			name, _ := os.ReadFile(dir + "/comm")
			if ns, err := os.Stat(dir + "/ns/net"); err == nil && os.SameFile(ns, host) &&
				string(name) == "shoal-dns\n" {
				pid, _ = strconv.Atoi(filepath.Base(dir))
				found = append(found, pid)
			}
		}

		if len(found) != 1 || pid == old {
			return fmt.Errorf("it has the processes %v", found)
		}
		return nil
	})
	return pid
}
