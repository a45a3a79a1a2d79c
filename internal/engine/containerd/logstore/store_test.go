package logstore

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/durable/durabletest"
	"shoal.dev/shoal/internal/lib/logquery"
)

// testNode is a store and the directories of containers.
type testNode struct {
	*Store
	t   testing.TB
	dir string

	mu   sync.Mutex
	live []*ledger.Container
}

func newTestNode(t testing.TB) *testNode { return openTestNode(t, t.TempDir()) }

func openTestNode(t testing.TB, dir string) *testNode {
	n := &testNode{t: t, dir: dir}
	n.Store = New(dir, Limits{Bytes: 1 << 40, Age: 24 * time.Hour}, func() []*ledger.Container {
		n.mu.Lock()
		defer n.mu.Unlock()
		return slices.Clone(n.live)
	}, slog.New(slog.NewTextHandler(t.Output(), nil)))
	n.pieceSize = 32 << 10
	n.searchTime = 0 // the shortest pages
	return n
}

func (n *testNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *testNode) addTask(service string) *ledger.Container {
	id := ledger.NewID()[:25]
	c := &ledger.Container{ID: id, Dir: n.t.TempDir()}
	c.HostConfig = &container.HostConfig{LogConfig: container.LogConfig{Type: "json-file"}}
	c.Config = &container.Config{Labels: map[string]string{
		"com.docker.swarm.task.id": id,
		labelTaskName:              service + ".1." + id,
		labelService:               service,
		labelStack:                 "../a@b",
	}}

	n.mu.Lock()
	defer n.mu.Unlock()
	n.live = append(n.live, c)
	return c
}

func (n *testNode) removeTask(c *ledger.Container) {
	n.Keep(c)
	n.must(os.RemoveAll(c.Dir))

	n.mu.Lock()
	defer n.mu.Unlock()
	n.live = slices.DeleteFunc(n.live, func(o *ledger.Container) bool { return o == c })
}

// write logs lines as the shim does.
func (n *testNode) write(c *ledger.Container, target shimdata.Target, lines []string) {
	target.Log = c.LogPath()
	target.Keep = n.Keeps(c)
	w, err := shimdata.OpenLog(target)
	n.must(err)
	n.must(w.Copy("stdout", strings.NewReader(strings.Join(lines, "\n")+"\n")))
	n.must(w.Close())
}

// entries returns a log in which all lines have the same time.
func entries(at time.Time, lines ...string) []byte {
	var b []byte
	for _, l := range lines {
		b = fmt.Appendf(b, `{"log":"%s\n","stream":"stdout","time":"%s"}`+"\n", l, at.UTC().Format(time.RFC3339Nano))
	}

	return b
}

// numbered returns lines of about 1 KB, each with its own word.
func numbered(prefix string, count int) []string {
	lines := make([]string, count)
	for i := range lines {
		lines[i] = fmt.Sprintf("%s%d %s", prefix, i, strings.Repeat("x", 1000))
	}

	return lines
}

// settle does all background work, as a daemon that has just started.
func (n *testNode) settle() {
	n.t.Helper()
	for u, busy := n.newUpkeep(), true; busy; {
		var err error
		busy, err = u.round()
		n.must(err)
	}
}

func (n *testNode) parse(query string) *logquery.Query {
	q, err := logquery.Parse(query)
	n.must(err)
	return q
}

// find returns the texts of all pages, oldest first.
func (n *testNode) find(query string) []string {
	n.t.Helper()
	var texts []string
	for before := (logquery.Cursor{}); ; {
		page, err := n.Search(n.t.Context(), n.parse(query), before, 170)
		n.must(err)
		for _, l := range page.Lines {
			texts = append(texts, l.Text)
		}

		if page.Before.IsZero() {
			slices.Reverse(texts)
			return texts
		}
		if !before.IsZero() && page.Before.Compare(before) >= 0 {
			n.t.Fatalf("the cursor went from %s to %s", before, page.Before)
		}

		before = page.Before
	}
}

func (n *testNode) wantLines(query string, want ...string) {
	n.t.Helper()
	if got := n.find(query); !slices.Equal(got, want) {
		n.t.Fatalf("%q: got %d lines, want %d:\n%.8s", query, len(got), len(want), got)
	}
}

func (n *testNode) glob(pattern string) []string {
	paths, err := filepath.Glob(filepath.Join(n.dir, pattern))
	n.must(err)
	return paths
}

func (n *testNode) diskUsage() (size int64) {
	for _, path := range append(n.glob("v1/*/*"), n.glob("index/*")...) {
		size += fileSize(path)
	}

	return size
}

func gzipped(text []byte) []byte {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	z.Comment = "identity"
	z.Write(text)
	z.Close()
	return b.Bytes()
}

func TestOnlyWillingTasksAreKept(t *testing.T) {
	for name, change := range map[string]func(*testNode, *ledger.Container){
		"the label":         func(_ *testNode, c *ledger.Container) { c.Config.Labels[labelKeep] = "0" },
		"a plain container": func(_ *testNode, c *ledger.Container) { c.Config.Labels = nil },
		"a path as a name":  func(_ *testNode, c *ledger.Container) { c.Config.Labels[labelTaskName] = "web.1./../x" },
		"no room":           func(n *testNode, _ *ledger.Container) { n.limits.Bytes = 0 },
	} {
		n := newTestNode(t)
		c := n.addTask("web")
		change(n, c)
		n.write(c, shimdata.Target{MaxSize: 2000}, numbered("a", 5))
		n.settle()
		n.removeTask(c)
		if files := n.glob("*"); len(files) > 0 {
			t.Errorf("%s: kept %v", name, files)
		}
	}
}

func TestFloodPushesOutOnlyItself(t *testing.T) {
	for _, target := range []shimdata.Target{{}, {MaxSize: 30 << 10}} {
		n := newTestNode(t)
		n.limits.Bytes = 100 << 10
		quiet, flood := n.addTask("quiet"), n.addTask("flood")
		n.write(quiet, target, []string{"old"})
		n.removeTask(quiet)

		lines := numbered("a", 300)
		n.write(flood, target, lines)
		n.removeTask(flood)
		n.settle()

		n.wantLines("service:quiet", "old")
		got := n.find("service:flood")
		if len(got) == 0 || len(got) == len(lines) || !slices.Equal(got, lines[len(lines)-len(got):]) ||
			n.diskUsage() > n.limits.Bytes {
			t.Errorf("max-size %d: want the newest lines, got %d bytes with %.5s", target.MaxSize, n.diskUsage(), got)
		}

		n.must(n.Shrink(func() bool { return true }))
		n.wantLines("service:flood", got...)
		n.must(n.Shrink(func() bool { return false }))
		n.wantLines("", "old")
	}
}

func TestOldLogsExpire(t *testing.T) {
	n := newTestNode(t)
	for name, age := range map[string]time.Duration{"old": 25 * time.Hour, "young": 23 * time.Hour} {
		c := n.addTask(name)
		n.must(os.WriteFile(c.LogPath(), entries(time.Now().Add(-age), name), 0o600))
		n.removeTask(c)
	}

	n.settle()
	n.wantLines("", "young")
}

func TestForget(t *testing.T) {
	n := newTestNode(t)
	gone, running, other := n.addTask("web"), n.addTask("web"), n.addTask("db")
	n.write(gone, shimdata.Target{}, numbered("a", 50))
	n.write(other, shimdata.Target{}, []string{"other"})
	n.removeTask(gone)
	n.removeTask(other)
	n.settle()
	n.write(running, shimdata.Target{MaxSize: 1}, []string{"spooled", "live"})
	if err := os.WriteFile(n.unnamedPiecePath()+".tmp", []byte("left by a crash"), 0o600); err != nil {
		t.Fatal(err)
	}

	got, err := n.Forget(t.Context(), n.parse("service:web"))
	if err != nil || got.Bytes == 0 || got.Containers != 1 || len(n.glob("*/*")) != 1 {
		t.Errorf("got %+v, %v; left are %v", got, err, n.glob("*/*"))
	}

	n.wantLines("", "other", "live")
}

func TestPowerCutWhilePacking(t *testing.T) {
	n := newTestNode(t)
	c, lines := n.addTask("web"), numbered("a", 60)
	n.write(c, shimdata.Target{}, lines)
	n.removeTask(c)

	disk := durabletest.Watch(t, n.dir)
	n.settle()
	for _, dir := range disk.AllCuts() {
		after := openTestNode(t, dir)
		after.wantLines("", lines...)
		after.settle()
		after.wantLines("", lines...)
		if plain := after.glob("v1/*/*.log"); len(plain) > 0 {
			t.Errorf("still unpacked: %v", plain)
		}
	}
}

func TestFullDisk(t *testing.T) {
	disk := t.TempDir()
	if err := syscall.Mount("none", disk, "tmpfs", 0, "size=1m"); err != nil {
		t.Skip("cannot mount a small disk:", err)
	}
	defer syscall.Unmount(disk, syscall.MNT_DETACH)

	n := openTestNode(t, filepath.Join(disk, "logs"))
	c, lines := n.addTask("web"), numbered("a", 60)
	c.Dir = filepath.Join(disk, "container")
	n.write(c, shimdata.Target{}, lines)

	ballast := filepath.Join(disk, "ballast")
	_ = os.WriteFile(ballast, make([]byte, 1<<20), 0o600) // as much as fits
	n.removeTask(c)
	if _, err := n.newUpkeep().round(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("packing: %v", err)
	}

	n.wantLines("", lines...)
	n.must(os.Remove(ballast))
	n.settle()
	n.wantLines("", lines...)
}

func TestFormat1(t *testing.T) {
	n := openTestNode(t, "testdata/format-1")
	n.wantLines("stack:shop task:shop_api.2 7f3a9c größe", "req=7F3A9C Größe")
	if got := n.countBlocks("absent"); got != 0 {
		t.Errorf("the index is not used: %d blocks are read", got)
	}
}
