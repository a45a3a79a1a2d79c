//go:build !race

package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/lib/wait"
)

// silentPipeline takes requests and never responds.
type silentPipeline struct{ raft.AppendPipeline }

func (silentPipeline) Consumer() <-chan raft.AppendFuture { return nil }
func (silentPipeline) Close() error                       { return nil }

func (silentPipeline) AppendEntries(
	*raft.AppendEntriesRequest,
	*raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	return nil, nil
}

func TestOnlyRepeatedRequestsWait(t *testing.T) {
	const limit, soon = time.Second, 100 * time.Millisecond
	repeat := raft.AppendEntriesRequest{PrevLogEntry: 7, LeaderCommitIndex: 7}
	entry := raft.AppendEntriesRequest{PrevLogEntry: 7, LeaderCommitIndex: 7, Entries: []*raft.Log{{Index: 8}}}

	for name, test := range map[string]struct {
		told, last uint64 // the commit index of the previous request, and the log's newest entry
		request    raft.AppendEntriesRequest
		meanwhile  func(*pipeline)
		want       time.Duration
	}{
		"nothing happens":        {7, 7, repeat, func(*pipeline) {}, limit},
		"an entry is stored":     {7, 7, repeat, func(p *pipeline) { p.idle.advance(8) }, soon},
		"a heartbeat fails":      {7, 7, repeat, func(p *pipeline) { p.idle.open() }, soon},
		"the pipeline closes":    {7, 7, repeat, func(p *pipeline) { _ = p.Close() }, soon},
		"a new commit index":     {6, 7, repeat, func(*pipeline) {}, 0},
		"an entry is on its way": {7, 8, repeat, func(*pipeline) {}, 0},
		"an entry":               {7, 7, entry, func(*pipeline) {}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newPipeline(silentPipeline{}, &idleGate{limit: limit, last: test.last}, nil)
			defer p.Close()
			_, _ = p.AppendEntries(&raft.AppendEntriesRequest{PrevLogEntry: 7, LeaderCommitIndex: test.told}, nil)

			defer time.AfterFunc(soon, func() { test.meanwhile(p) }).Stop()
			began := time.Now()
			_, _ = p.AppendEntries(&test.request, nil)
			if got := time.Since(began); got != test.want {
				t.Errorf("%s: waited %s, want %s", name, got, test.want)
			}
		})
	}
}

// Without the gate everything still works, only at a higher cost.
func TestIdleLeaderWaitsAtTheGate(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		ms, _ := startInmemGroup(t, dir)
		for _, m := range ms {
			defer m.Close()
		}

		leader := ms[0]
		if err := leader.Bootstrap(); err != nil {
			t.Fatal(err)
		}

		<-leader.LeadershipCh()
		if err := leader.AddVoter(t.Context(), ms[1].id, ms[1].addr); err != nil {
			t.Fatal(err)
		}

		<-time.After(defaultHeartbeatTimeout / 2)
		synctest.Wait()

		gate := &leader.transport.idle
		gate.mu.Lock()
		defer gate.mu.Unlock()
		if gate.opened == nil || gate.limit == 0 {
			t.Errorf("no request waits; the gate is at entry %d, with a limit of %s", gate.last, gate.limit)
		}
	})
}

func TestHeartbeatsLeaveAtTicksUnlessAReadNeedsThem(t *testing.T) {
	const period = defaultHeartbeatTimeout / beatsPerTimeout
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		ms, _ := startInmemGroup(t, dir)
		for _, m := range ms {
			defer m.Close()
		}

		leader := ms[0]
		if err := leader.Bootstrap(); err != nil {
			t.Fatal(err)
		}

		<-leader.LeadershipCh()
		for _, m := range ms[1:] {
			if err := leader.AddVoter(t.Context(), m.id, m.addr); err != nil {
				t.Fatal(err)
			}
		}

		<-time.After(defaultHeartbeatTimeout)
		for range 20 {
			tick := <-wait.Tick(period)
			<-time.After(period / 4)
			for _, m := range ms[1:] {
				if sent := leader.transport.heartbeatSentAt(raft.ServerID(m.id)); !sent.Equal(tick) {
					t.Fatalf("the last heartbeat to %s left at %s, want %s", m.id, sent, tick)
				}
			}

			// Raft's own timer would not have fired yet.
			if leader.transport.beat.opened == nil {
				t.Fatal("no heartbeat waits at the gate")
			}
		}

		for range 20 {
			began := <-time.After(period / 3)
			if _, err := leader.ReadIndex(t.Context()); err != nil || time.Since(began) > 0 {
				t.Fatalf("a read returned %v after %s, want no error and no wait", err, time.Since(began))
			}
		}
	})
}
