package lab_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/testsize"
)

// sleepingShop has a server behind a route, and a shell that stands for its database.
const sleepingShop = `name: shop
services:
  web:
    image: hello:1
    depends_on: [db]
    deploy:
      update_config: {monitor: 1s}
      labels: {shoal.http: "http://shop.example.test", shoal.sleep-after: AFTER}
  db:
    image: busybox
    init: true
    command: sleep 9999
    secrets: [key]
    deploy:
      update_config: {monitor: 1s}
      labels: {shoal.sleep-after: AFTER}
secrets:
  key: {external: true}
`

// sleepLab is one server with the edge.
type sleepLab struct{ *testLab }

func newSleepLab(t *testing.T, o lab.Options) sleepLab {
	o.Nodes = 1
	sl := sleepLab{openTestLab(t)}
	err := sl.Up(t.Context(), o)
	if errors.Is(err, lab.ErrNoLoopDevice) {
		t.Skip(err)
	}
	sl.check(err)
	return sl
}

func (sl sleepLab) deployShop(sleepAfter string) {
	sl.createSwarm(1, 1)
	sl.enableEdge(1)
	sl.shoal(1, "secret", "create", "key", sl.writeTempFile("old"))
	sl.shoal(1, "deploy", "-f", sl.writeTempFile(strings.ReplaceAll(sleepingShop, "AFTER", sleepAfter)))
}

// request gets a stack's page through the edge or, with an entry, posts that.
func (sl sleepLab) request(stack, entry string) (status int, page string, err error) {
	method, body := http.MethodGet, io.Reader(nil)
	if entry != "" {
		method, body = http.MethodPost, strings.NewReader(url.Values{"text": {entry}}.Encode())
	}

	req, err := http.NewRequestWithContext(sl.t.Context(), method, "http://"+sl.Host(1).Addr, body)
	if err != nil {
		return 0, "", err
	}
	req.Host = stack + ".example.test"
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")

	resp, err := lab.HTTPClient(lab.ClientNamespace, 2*time.Minute).Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text), err
}

// checkPage returns an error unless one request to the stack succeeds, and its page has the text.
func (sl sleepLab) checkPage(stack, entry, want string) error {
	status, page, err := sl.request(stack, entry)
	if err != nil || status != http.StatusOK || !strings.Contains(page, want) {
		return fmt.Errorf("%s: got %d %.300q, %v; want a page with %q", stack, status, page, err, want)
	}
	return nil
}

func (sl sleepLab) waitAsleep(stack string) {
	sl.t.Helper()
	sl.waitFor(2*time.Minute, stack+" is asleep", func(context.Context) error {
		_, got := sl.callAPI(1, http.MethodGet, shoalapi.PathStackSleep.For(stack), "")
		if !strings.Contains(got, `"asleep"`) {
			return errors.New(got)
		}
		return nil
	})
}

func TestSleep(t *testing.T) {
	sl := newSleepLab(t, lab.Options{})
	sl.deployShop("1h")
	want := func(what, want string, args ...string) {
		t.Helper()
		if got := sl.shoal(1, args...); !strings.HasSuffix(got, want) {
			t.Errorf("%s: got %q, want %q", what, got, want)
		}
	}

	sl.shoal(1, "exec", "shop_db.1", "sh", "-c", "echo kept >/note")
	sl.shoal(1, "stack", "sleep", "shop")
	if got := sl.shoal(1, "ps", "--quiet"); got != "" {
		t.Errorf("containers run while the stack sleeps: %s", got)
	}
	want("a file after an exec has woken the stack", "kept", "exec", "shop_db.1", "cat", "/note")

	sl.shoal(1, "stack", "sleep", "shop")
	sl.shoal(1, "secret", "rotate", "key", sl.writeTempFile("new"))
	want("a secret that was rotated during the sleep", "new", "exec", "shop_db.1", "cat", "/run/secrets/key")

	sl.shoal(1, "stack", "sleep", "shop")
	want("a command that needs another service", "ok", "service", "run", "shop_db", "wget", "-qO-", "web/healthz")

	sl.shoal(1, "compose", "-p", "shop", "stop")
	sl.wantRefusal(1, []string{"is stopped, not asleep"}, "stack", "wake", "shop")
	sl.shoal(1, "compose", "-p", "shop", "start")

	sl.shoal(1, "stack", "sleep", "shop")
	sl.check(sl.Kill(t.Context(), 1))
	sl.check(sl.Start(t.Context(), 1))
	sl.waitLeader(1, time.Minute)
	sl.waitAsleep("shop")
	sl.waitFor(time.Minute, "a request wakes the stack after a power cut", func(context.Context) error {
		return sl.checkPage("shop", "", "version: 1")
	})

	naps := testsize.Choose(4, 1000)
	sl.takeNaps(naps/2, 1)
	halfTime := sl.takeCensus()
	sl.takeNaps(naps-naps/2, 2)
	if naps/2 >= deploysToFillHistory {
		sl.checkGrowth(halfTime, 2*deploysToFillHistory)
	}
}

// takeNaps has the shop fall asleep and wake so many times. Between them, requests arrive while it falls asleep.
func (sl sleepLab) takeNaps(count int, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 0))
	var requests atomic.Int32
	visit := func() {
		var visitors errgroup.Group
		for range 1 + rng.IntN(3) {
			delay := time.Duration(rng.Int64N(int64(time.Millisecond << rng.IntN(9))))
			visitors.Go(func() error {
				<-time.After(delay)
				requests.Add(1)
				return sl.checkPage("shop", "", "version: 1")
			})
		}
		sl.check(visitors.Wait())
	}

	for range count {
		if rng.IntN(3) == 0 {
			sl.beginSleep()
			visit()
		}

		sl.beginSleep()
		sl.waitAsleep("shop")
		visit()
	}
	sl.t.Logf("%d naps and %d requests, of which none failed", count, requests.Load())
}

// TestPreviewsSleep lets a preview of a file without the label fall asleep by itself.
func TestPreviewsSleep(t *testing.T) {
	sl := newSleepLab(t, lab.Options{})
	sl.createSwarm(1, 1)
	edge := sl.enableEdge(1)

	file := sl.writeTempFile(`{name: shop, services: {web: {image: "hello:1", ports: ["8080:80"]}}}`)
	sl.shoal(1, "deploy", "-f", file)
	sl.shoal(1, "stack", "previews", "shop", "--domain", previewDomain[1:], "--sleep-after", "10s", "--public", "web")
	sl.shoal(1, "deploy", "-f", file, "--preview", "pr-1")
	edge.waitSite(1, "web-pr-1"+previewDomain)

	sl.waitAsleep("shop--pr-1")
	if got := sl.shoal(1, "ps", "--format", "{{.Names}}"); strings.Contains(got, "pr-1") || got == "" {
		t.Errorf("got the containers %q, want only that of the stack itself", got)
	}

	_, err := edge.fetchOnce(1, "web-pr-1"+previewDomain)
	sl.check(err)
}

const (
	// maxMemoryForSleepers is what 49 further stacks may add to Shoal's own memory, in kB. It guards against a
	// regression: the goal is 15 MB, and bench/README.md has today's figure.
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
	sl.needSoftware()
	sl.restartWith(1, "metrics-addr", metricsAddr)
	sl.createSwarm(1, 1)
	sl.enableEdge(1)
	sl.shoal(1, "service", "create", "--quiet", "--name", "awake", "--http", "http://awake.example.test", "hello:1")

	dir := t.TempDir()
	sl.check(os.CopyFS(dir, os.DirFS("../examples/guestbook")))
	sl.check(os.WriteFile(filepath.Join(dir, "route.yaml"), []byte(guestbookWithRoute), 0o644))
	nameOf := func(n int) string { return fmt.Sprint("cafe", n) }
	open := func(n int) error {
		deploy := []string{"deploy", "-p", nameOf(n), "-f", dir + "/compose.yaml", "-f", dir + "/route.yaml"}
		if _, err := sl.Shoal(t.Context(), 1, deploy...); err != nil {
			return err
		}
		if err := sl.checkPage(nameOf(n), "guest of "+nameOf(n)+".", "guest of"); err != nil {
			return err
		}
		_, err := sl.Shoal(t.Context(), 1, "stack", "sleep", nameOf(n))
		return err
	}

	sl.check(open(1))
	withOne := sl.measureOwnMemory("one guestbook")

	var deploys errgroup.Group
	deploys.SetLimit(3)
	for n := 2; n <= count; n++ {
		deploys.Go(func() error { return open(n) })
	}
	sl.check(deploys.Wait())

	if withAll := sl.measureOwnMemory("all guestbooks"); withAll-withOne > maxMemoryForSleepers {
		t.Errorf("Shoal uses %d kB more for %d guestbooks, want at most %d", withAll-withOne, count, maxMemoryForSleepers)
	}
	t.Logf("the daemon allocates %.2f MB/s while %d guestbooks rest", sl.measureAllocations()/1e6, count)

	for n := 1; n <= count; n++ {
		sl.check(sl.checkPage(nameOf(n), "", "guest of "+nameOf(n)+"."))
		sl.shoal(1, "stack", "wake", nameOf(n)) // waits for the second replica
		sl.shoal(1, "stack", "sleep", nameOf(n))
	}
	sl.askForAll(count, nameOf)
}

// measureOwnMemory returns the anonymous memory of Shoal's processes, in kB, once the builder has exited.
func (sl sleepLab) measureOwnMemory(when string) (anonymous int) {
	var table string
	sl.waitFor(4*time.Minute, "the builder has exited", func(context.Context) error {
		if _, table = sl.measurePSS(); strings.Contains(table, builderProcess) {
			return errors.New(table)
		}
		return nil
	})
	sl.t.Logf("PSS with %s asleep:\n%s", when, table)

	for line := range strings.Lines(table) {
		var kB int
		_, rest, _ := strings.Cut(line, "(")
		_, _ = fmt.Sscan(rest, &kB) // the last line is the sum
		anonymous += kB
	}
	return anonymous
}

// measureAllocations returns how many bytes the daemon allocates in a second.
func (sl sleepLab) measureAllocations() float64 {
	read := func() (bytes float64) {
		resp, err := lab.HTTPClient(sl.Host(1).Namespace, time.Minute).Get("http://" + metricsAddr + "/metrics")
		sl.check(err)
		defer resp.Body.Close()

		page, err := io.ReadAll(resp.Body)
		sl.check(err)

		_, value, _ := strings.Cut(string(page), "\nshoal_daemon_allocated_bytes_total ")
		_, err = fmt.Sscan(value, &bytes)
		sl.check(err)
		return bytes
	}

	before, begin := read(), time.Now()
	<-time.After(restWindow)
	return (read() - before) / time.Since(begin).Seconds()
}

// askForAll sends a request to each guestbook at once. Each gets its own page or 503, and the site that is awake
// answers throughout.
func (sl sleepLab) askForAll(count int, nameOf func(int) string) {
	daemon, err := sl.DaemonPID(1)
	sl.check(err)

	var visitors, neighbor sync.WaitGroup
	var served atomic.Int32
	for n := 1; n <= count; n++ {
		visitors.Go(func() {
			switch status, page, err := sl.request(nameOf(n), ""); {
			case status == http.StatusOK && strings.Contains(page, "guest of "+nameOf(n)+"."):
				served.Add(1)
			case status != http.StatusServiceUnavailable:
				sl.t.Errorf("%s: got %d %.200q, %v; want its page or 503", nameOf(n), status, page, err)
			}
		})
	}

	var isOver atomic.Bool
	neighbor.Go(func() {
		for pace := time.Tick(200 * time.Millisecond); !isOver.Load(); <-pace {
			if err := sl.checkPage("awake", "", "version: 1"); err != nil {
				sl.t.Error(err)
			}
		}
	})
	visitors.Wait()
	isOver.Store(true)
	neighbor.Wait()

	sl.t.Logf("%d of %d guestbooks were served at once, and the others answered 503", served.Load(), count)
	if now, _ := sl.DaemonPID(1); now != daemon || served.Load() == 0 {
		sl.t.Errorf("got the daemon %d and %d pages, want the daemon %d and some pages", now, served.Load(), daemon)
	}
	for _, file := range []string{"memory.oom_control", "memory.events"} { // of cgroup v1 and v2
		events, _ := os.ReadFile(filepath.Join(sl.Host(1).MemoryCgroup(), file))
		if len(events) > 0 && !strings.Contains(string(events), "oom_kill 0") {
			sl.t.Errorf("the kernel has killed a process for lack of memory:\n%s", events)
		}
	}
	if got := sl.shoal(1, "ps", "--all", "--quiet", "--filter", "exited=137"); got != "" {
		sl.t.Errorf("containers were killed: %s", got)
	}
}
