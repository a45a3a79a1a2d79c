package logstore

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/ledger"
)

const testShare = 1 << 20

// newSharingNode returns a node that retains nothing, and the settings that it gives to shims.
func newSharingNode(t *testing.T) (n *testNode, target shimdata.Target) {
	n = newTestNode(t)
	n.limits = Limits{LiveBytes: testShare}
	n.LimitTarget(&target)
	return n, target
}

// wantTail checks that a service's log is an end of lines, without a gap.
func (n *testNode) wantTail(service string, lines []string, least, most int) {
	n.t.Helper()
	got := n.find("service:" + service)
	if len(got) < least || len(got) > most || !slices.Equal(got, lines[len(lines)-len(got):]) {
		n.t.Errorf("%s has %d lines, want its last %d to %d", service, len(got), least, most)
	}
}

func TestAShimBoundsAFloodWithoutTheDaemon(t *testing.T) {
	n, target := newSharingNode(t)
	lines := numbered("a", 5000)
	n.write(n.addTask("flood"), target, lines)
	n.wantTail("flood", lines, 700, 1050)
}

func TestLogsLoseLinesOnlyAboveTheirShare(t *testing.T) {
	n, target := newSharingNode(t)
	quiet, noisy, explicit := numbered("q", 100), numbered("n", 700), numbered("e", 2000)
	n.write(n.addTask("quiet"), target, quiet)
	n.write(n.addTask("first"), target, noisy)

	c, own := n.addTask("explicit"), shimdata.Target{MaxSize: 1e9, MaxFile: 1}
	c.HostConfig.LogConfig.Config = map[string]string{"max-size": "1g"}
	n.LimitTarget(&own)
	n.write(c, own, explicit)

	n.must(n.enforceShare())
	n.wantTail("first", noisy, 700, 700)

	n.write(n.addTask("second"), target, noisy)
	n.must(n.enforceShare())
	n.wantTail("first", noisy, 350, 440)
	n.wantTail("second", noisy, 350, 440)
	n.wantTail("quiet", quiet, 100, 100)
	n.wantTail("explicit", explicit, 2000, 2000)
}

func TestDroppedFilesAreRetained(t *testing.T) {
	n := newTestNode(t)
	n.limits.LiveBytes = testShare
	var target shimdata.Target
	n.LimitTarget(&target)

	lines := numbered("a", 700)
	tasks := []*ledger.Container{n.addTask("first"), n.addTask("second")}
	for _, c := range tasks {
		n.write(c, target, lines)
	}
	n.must(n.enforceShare())
	n.settle()

	if _, size := listRotated(tasks[0].LogPath()); size > testShare/2 {
		t.Errorf("the live log has %d bytes", size)
	}
	n.wantTail("first", lines, 700, 700)
}

// A container that an older release has started writes one file, which it never opens again.
func TestALogWithoutRotationKeepsItsTail(t *testing.T) {
	n, target := newSharingNode(t)
	c := n.addTask("old")
	w, err := shimdata.OpenLog(shimdata.Target{Log: c.LogPath()})
	n.must(err)

	lines := numbered("a", 6001)
	write := func(lines []string) { n.must(w.Copy("stdout", strings.NewReader(strings.Join(lines, "\n")+"\n"))) }
	for _, end := range []int{2000, 4000} {
		write(lines[end-2000 : end])
		n.must(n.enforceShare())
		n.wantTail("old", lines[:end], 450, 500)
	}

	// After a restart, the first line rotates the large file.
	write(lines[4000:6000])
	n.must(w.Close())
	n.write(c, target, lines[6000:])
	n.must(n.enforceShare())
	n.wantTail("old", lines, 450, 500)
}

func TestALogIsMeasuredAgainOnceItsContainerStarts(t *testing.T) {
	n, target := newSharingNode(t)
	c, stopped := n.addTask("web"), map[*ledger.Container]int64{}
	n.write(c, target, numbered("a", 10))
	before := n.estimateShared(stopped)

	started := *c
	started.State.Status = container.StateRunning
	n.live = []*ledger.Container{&started}
	for range 2 {
		n.write(&started, target, numbered("b", 10))
		got := n.estimateShared(stopped)
		if got <= before {
			t.Errorf("got %d bytes, want more than %d", got, before)
		}
		before = got
	}
}
