package logstore

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/lib/logquery"
)

func (n *testNode) appendAccess(service string, at time.Time, lines ...string) {
	n.must(n.AppendAccess(service, "shop", func(yield func(time.Time, []byte) bool) {
		for _, line := range lines {
			yield(at, []byte(line+"\n"))
		}
	}))
}

// firstWords returns the stream and the first word of each match, oldest first.
func (n *testNode) firstWords(query string) (words []string) {
	n.searchTime = time.Hour
	page, err := n.Search(n.t.Context(), n.parse(query), logquery.Cursor{}, logquery.MaxLimit)
	n.must(err)
	for _, l := range slices.Backward(page.Lines) {
		words = append(words, l.Stream+":"+strings.Fields(l.Text)[0])
	}
	return words
}

func (n *testNode) expectWords(query, want string) {
	n.t.Helper()
	if got := strings.Join(n.firstWords(query), " "); got != want {
		n.t.Errorf("%q: got %q, want %q", query, got, want)
	}
}

func (n *testNode) finishUpkeep() {
	for u, busy := n.newUpkeep(), true; busy; {
		var err error
		busy, err = u.round()
		n.must(err)
	}
}

func TestOnlyItsStreamSelectsTheAccessLog(t *testing.T) {
	n := newTestNode(t)
	n.write(n.addTask("web"), shimdata.Target{}, []string{"task 9c1e"})
	n.appendAccess("web", time.Now(), "edge 9c1e")

	for query, want := range map[string]string{
		"9c1e":                      "stdout:task",
		"-stream:stderr":            "stdout:task",
		"stream:access":             "access:edge",
		"stream:access stack:shop":  "access:edge",
		"stream:access stack:other": "",
		"stream:all 9c1e":           "stdout:task access:edge",
		"stream:all -stream:access": "stdout:task",
	} {
		n.expectWords(query, want)
	}
}

func TestAnAccessLogIsPackedFollowedAndForgotten(t *testing.T) {
	n := newTestNode(t)
	var followed int
	follower := n.newFollower(n.parse("stream:access"), func(lines []logquery.Line, _ time.Time) {
		followed += len(lines)
	})

	lines := numbered("n", 100)
	for batch := range slices.Chunk(lines, 7) {
		n.appendAccess("web", time.Now(), batch...)
		n.must(follower.pass(t.Context()))
		n.finishUpkeep()
	}

	n = openTestNode(t, n.dir)
	kept, err := n.listKept(&logquery.Query{})
	if found := n.firstWords("stream:access"); err != nil || len(kept) < 2 || !kept[0].compressed ||
		len(found) != len(lines) || followed != len(lines) {
		t.Errorf("%d kept files, %v; found %d lines and followed %d", len(kept), err, len(found), followed)
	}
	n.expectWords("stream:access n42", "access:n42")

	n.appendAccess("other", time.Now(), "stays")
	forgotten, err := n.Forget(t.Context(), n.parse("stream:access service:web"))
	if err != nil || forgotten.Bytes == 0 || forgotten.Containers != 0 {
		t.Errorf("got %+v, %v", forgotten, err)
	}
	n.expectWords("stream:access", "access:stays")
}

func TestAQuietAccessLogExpires(t *testing.T) {
	n := newTestNode(t)
	n.appendAccess("quiet", time.Now().Add(-n.limits.Age-time.Hour), "old")
	n.appendAccess("web", time.Now(), "new")

	n = openTestNode(t, n.dir)
	n.finishUpkeep()
	n.expectWords("stream:access", "access:new")
}

func TestAFloodOfRequestsLeavesTheServicesOwnLogs(t *testing.T) {
	n := newTestNode(t)
	task := n.addTask("web")
	n.write(task, shimdata.Target{}, []string{"panic"})
	n.removeTask(task)
	for range 10 {
		n.appendAccess("web", time.Now(), numbered("n", 40)...)
	}

	n.finishUpkeep()
	n.limits.Bytes = 8 * diskBlock
	n.finishUpkeep()
	n.expectWords("service:web", "stdout:panic")
	if found := len(n.firstWords("stream:access")); found == 0 || found >= 400 {
		t.Errorf("%d of 400 requests are left, want some", found)
	}
}

func TestATornAccessLogGoesOn(t *testing.T) {
	n := newTestNode(t)
	n.appendAccess("web", time.Now(), "whole", "torn")
	path := n.access.list()[0].path
	n.must(os.Truncate(path, fileSize(path)-5))

	n = openTestNode(t, n.dir)
	n.appendAccess("web", time.Now(), "next")
	n.expectWords("stream:access", "access:whole access:next")
}
