package deploy_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

func newSleepLab(t *testing.T, o lab.Options) e2e.SleepLab {
	o.Nodes = 1
	sl := e2e.SleepLab{TestLab: e2e.OpenLab(t)}
	err := sl.Up(t.Context(), o)
	if errors.Is(err, lab.ErrNoLoopDevice) {
		t.Skip(err)
	}
	sl.Check(err)
	return sl
}

func deployShop(sl e2e.SleepLab, sleepAfter string) {
	sl.CreateSwarm(1, 1)
	sl.EnableEdge(1)
	sl.CLI(1, "secret", "create", "key", sl.WriteTempFile("old"))
	sl.CLI(1, "deploy", "-f", sl.WriteTempFile(strings.ReplaceAll(e2e.SleepingShop, "AFTER", sleepAfter)))
}

func TestSleep(t *testing.T) {
	sl := newSleepLab(t, lab.Options{})
	deployShop(sl, "1h")
	want := func(what, want string, args ...string) {
		t.Helper()
		if got := sl.CLI(1, args...); !strings.HasSuffix(got, want) {
			t.Errorf("%s: got %q, want %q", what, got, want)
		}
	}

	sl.CLI(1, "exec", "shop_db.1", "sh", "-c", "echo kept >/note")
	sl.CLI(1, "stack", "sleep", "shop")
	if got := sl.CLI(1, "ps", "--quiet"); got != "" {
		t.Errorf("containers run while the stack sleeps: %s", got)
	}
	want("a file after an exec has woken the stack", "kept", "exec", "shop_db.1", "cat", "/note")

	sl.CLI(1, "stack", "sleep", "shop")
	sl.CLI(1, "secret", "rotate", "key", sl.WriteTempFile("new"))
	want("a secret that was rotated during the sleep", "new", "exec", "shop_db.1", "cat", "/run/secrets/key")

	sl.CLI(1, "stack", "sleep", "shop")
	want("a command that needs another service", "ok", "service", "run", "shop_db", "wget", "-qO-", "web/healthz")

	sl.CLI(1, "compose", "-p", "shop", "stop")
	sl.WantRefusal(1, []string{"is stopped, not asleep"}, "stack", "wake", "shop")
	sl.CLI(1, "compose", "-p", "shop", "start")

	sl.CLI(1, "stack", "sleep", "shop")
	sl.Check(sl.Kill(t.Context(), 1))
	sl.Check(sl.Start(t.Context(), 1))
	sl.WaitLeader(1, time.Minute)
	sl.WaitAsleep("shop")
	sl.WaitFor(time.Minute, "a request wakes the stack after a power cut", func(context.Context) error {
		return sl.CheckPage("shop", "", "version: 1")
	})

	naps := testsize.Choose(4, 1000)
	takeNaps(sl, naps/2, 1)
	halfTime := sl.TakeCensus()
	takeNaps(sl, naps-naps/2, 2)
	if naps/2 >= e2e.DeploysToFillHistory {
		sl.CheckGrowth(halfTime, 2*e2e.DeploysToFillHistory)
	}
}

// takeNaps has the shop fall asleep and wake so many times. Between them, requests arrive while it falls asleep.
func takeNaps(sl e2e.SleepLab, count int, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 0))
	var requests atomic.Int32
	visit := func() {
		var visitors errgroup.Group
		for range 1 + rng.IntN(3) {
			delay := time.Duration(rng.Int64N(int64(time.Millisecond << rng.IntN(9))))
			visitors.Go(func() error {
				<-time.After(delay)
				requests.Add(1)
				return sl.CheckPage("shop", "", "version: 1")
			})
		}
		sl.Check(visitors.Wait())
	}

	for range count {
		if rng.IntN(3) == 0 {
			beginSleep(sl)
			visit()
		}

		beginSleep(sl)
		sl.WaitAsleep("shop")
		visit()
	}
	sl.T.Logf("%d naps and %d requests, of which none failed", count, requests.Load())
}

// TestPreviewsSleep lets a preview of a file without the label fall asleep by itself.
func TestPreviewsSleep(t *testing.T) {
	sl := newSleepLab(t, lab.Options{})
	sl.CreateSwarm(1, 1)
	edge := sl.EnableEdge(1)

	file := sl.WriteTempFile(`{name: shop, services: {web: {image: "hello:1", ports: ["8080:80"]}}}`)
	sl.CLI(1, "deploy", "-f", file)
	sl.CLI(1, "stack", "previews", "shop", "--domain", e2e.PreviewDomain[1:], "--sleep-after", "10s", "--public", "web")
	sl.CLI(1, "deploy", "-f", file, "--preview", "pr-1")
	edge.WaitSite(1, "web-pr-1"+e2e.PreviewDomain)

	sl.WaitAsleep("shop--pr-1")
	if got := sl.CLI(1, "ps", "--format", "{{.Names}}"); strings.Contains(got, "pr-1") || got == "" {
		t.Errorf("got the containers %q, want only that of the stack itself", got)
	}

	_, err := edge.FetchOnce(1, "web-pr-1"+e2e.PreviewDomain)
	sl.Check(err)
}

const (
	// maxMemoryForSleepers is what 49 further stacks may add to Shoal's own memory, in kB.
	maxMemoryForSleepers = 40_000

	metricsAddr = "127.0.0.1:9323"
	// restWindow is how long allocations are counted. It spans several rounds of all frequent background work.
	restWindow = 30 * time.Second

	guestbookWithRoute = `services:
  web:
    ports: !reset []
    deploy: {labels: {shoal.http: "http://${COMPOSE_PROJECT_NAME}.example.test=8000", shoal.sleep-after: 30s}}
  db:
    deploy: {labels: {shoal.sleep-after: 30s}}
`
)

// TestSleepingGuestbooks deploys more guestbooks on a server of 1 GB than can run there, and then asks for all at once.
func TestSleepingGuestbooks(t *testing.T) {
	count := testsize.Choose(3, 50)
	sl := newSleepLab(t, lab.Options{Small: &lab.SmallServer{Disk: 12 << 30, Inodes: 500_000}})
	sl.NeedSoftware()
	sl.RestartWith(1, "metrics-addr", metricsAddr)
	sl.CreateSwarm(1, 1)
	sl.EnableEdge(1)
	sl.CLI(1, "service", "create", "--quiet", "--name", "awake", "--http", "http://awake.example.test", "hello:1")

	dir := t.TempDir()
	sl.Check(os.CopyFS(dir, os.DirFS("../../../examples/guestbook")))
	sl.Check(os.WriteFile(filepath.Join(dir, "route.yaml"), []byte(guestbookWithRoute), 0o644))
	nameOf := func(n int) string { return fmt.Sprint("cafe", n) }
	open := func(n int) error {
		deploy := []string{"deploy", "-p", nameOf(n), "-f", dir + "/compose.yaml", "-f", dir + "/route.yaml"}
		if _, err := sl.Shoal(t.Context(), 1, deploy...); err != nil {
			return err
		}
		if err := sl.CheckPage(nameOf(n), "guest of "+nameOf(n)+".", "guest of"); err != nil {
			return err
		}
		_, err := sl.Shoal(t.Context(), 1, "stack", "sleep", nameOf(n))
		return err
	}

	sl.Check(open(1))
	withOne := measureOwnMemory(sl, "one guestbook")

	var deploys errgroup.Group
	deploys.SetLimit(3)
	for n := 2; n <= count; n++ {
		deploys.Go(func() error { return open(n) })
	}
	sl.Check(deploys.Wait())

	if withAll := measureOwnMemory(sl, "all guestbooks"); withAll-withOne > maxMemoryForSleepers {
		t.Errorf("Shoal uses %d kB more for %d guestbooks, want at most %d", withAll-withOne, count,
			maxMemoryForSleepers)
	}
	t.Logf("the daemon allocates %.2f MB/s while %d guestbooks rest", measureAllocations(sl)/1e6, count)

	for n := 1; n <= count; n++ {
		sl.Check(sl.CheckPage(nameOf(n), "", "guest of "+nameOf(n)+"."))
		sl.CLI(1, "stack", "wake", nameOf(n)) // waits for the second replica
		sl.CLI(1, "stack", "sleep", nameOf(n))
	}
	askForAll(sl, count, nameOf)
}

// measureOwnMemory returns the anonymous memory of Shoal's processes, in kB, once the builder has exited.
func measureOwnMemory(sl e2e.SleepLab, when string) (anonymous int) {
	var table string
	sl.WaitFor(4*time.Minute, "the builder has exited", func(context.Context) error {
		if _, table = sl.MeasurePSS(); strings.Contains(table, e2e.BuilderProcess) {
			return errors.New(table)
		}
		return nil
	})
	sl.T.Logf("PSS with %s asleep:\n%s", when, table)

	for line := range strings.Lines(table) {
		var kB int
		_, rest, _ := strings.Cut(line, "(")
		_, _ = fmt.Sscan(rest, &kB) // the last line is the sum
		anonymous += kB
	}
	return anonymous
}

// measureAllocations returns how many bytes the daemon allocates in a second.
func measureAllocations(sl e2e.SleepLab) float64 {
	read := func() (bytes float64) {
		resp, err := lab.HTTPClient(sl.Host(1).Namespace, time.Minute).Get("http://" + metricsAddr + "/metrics")
		sl.Check(err)
		defer resp.Body.Close()

		page, err := io.ReadAll(resp.Body)
		sl.Check(err)

		_, value, _ := strings.Cut(string(page), "\nshoal_daemon_allocated_bytes_total ")
		_, err = fmt.Sscan(value, &bytes)
		sl.Check(err)
		return bytes
	}

	before, begin := read(), time.Now()
	<-time.After(restWindow)
	return (read() - before) / time.Since(begin).Seconds()
}

// askForAll sends a request to each guestbook at once. Each gets its own page or 503, and the site that is awake
// answers throughout.
func askForAll(sl e2e.SleepLab, count int, nameOf func(int) string) {
	daemon, err := sl.DaemonPID(1)
	sl.Check(err)

	var visitors, neighbor sync.WaitGroup
	var served atomic.Int32
	for n := 1; n <= count; n++ {
		visitors.Go(func() {
			switch status, page, err := sl.Request(nameOf(n), ""); {
			case status == http.StatusOK && strings.Contains(page, "guest of "+nameOf(n)+"."):
				served.Add(1)
			case status != http.StatusServiceUnavailable:
				sl.T.Errorf("%s: got %d %.200q, %v; want its page or 503", nameOf(n), status, page, err)
			}
		})
	}

	var isOver atomic.Bool
	neighbor.Go(func() {
		for pace := time.Tick(200 * time.Millisecond); !isOver.Load(); <-pace {
			if err := sl.CheckPage("awake", "", "version: 1"); err != nil {
				sl.T.Error(err)
			}
		}
	})
	visitors.Wait()
	isOver.Store(true)
	neighbor.Wait()

	sl.T.Logf("%d of %d guestbooks were served at once, and the others answered 503", served.Load(), count)
	if now, _ := sl.DaemonPID(1); now != daemon || served.Load() == 0 {
		sl.T.Errorf("got the daemon %d and %d pages, want the daemon %d and some pages", now, served.Load(), daemon)
	}
	for _, file := range []string{"memory.oom_control", "memory.events"} { // of cgroup v1 and v2
		events, _ := os.ReadFile(filepath.Join(sl.Host(1).MemoryCgroup(), file))
		if len(events) > 0 && !strings.Contains(string(events), "oom_kill 0") {
			sl.T.Errorf("the kernel has killed a process for lack of memory:\n%s", events)
		}
	}
	if got := sl.CLI(1, "ps", "--all", "--quiet", "--filter", "exited=137"); got != "" {
		sl.T.Errorf("containers were killed: %s", got)
	}
}
