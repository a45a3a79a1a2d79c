package consensus

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestOnlyRepeatedRequestsAreDelayed(t *testing.T) {
	const ms = time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		p := newPacer(time.Second)
		p.recordAppend(7)
		filter := repeatFilter{pacer: p}
		closed := make(chan struct{})

		for _, step := range []struct {
			name         string
			prev, commit uint64
			entries      int
			after10ms    func()
			delay        time.Duration
			dropped      bool
		}{
			{name: "an entry", prev: 6, commit: 6, entries: 1},
			{name: "waiting for its commit", prev: 7, commit: 6},
			{name: "its commit", prev: 7, commit: 7},
			{name: "first repeat", prev: 7, commit: 7, delay: 100 * ms},
			{name: "second repeat", prev: 7, commit: 7, delay: 200 * ms},
			{name: "good heartbeat", prev: 7, commit: 7, after10ms: func() { p.watchHeartbeat()(nil) }, delay: 400 * ms},
			{name: "fourth repeat", prev: 7, commit: 7, delay: 800 * ms},
			{name: "fifth repeat", prev: 7, commit: 7, delay: 1600 * ms},
			{name: "longest delay", prev: 7, commit: 7, delay: 2000 * ms},
			{name: "late heartbeat", prev: 7, commit: 7, after10ms: func() { p.watchHeartbeat() }, delay: 110 * ms},
			{name: "backoff starts over", prev: 7, commit: 7, delay: 100 * ms},
			{name: "failed heartbeat", prev: 7, commit: 7, after10ms: func() { p.watchHeartbeat()(io.EOF) }, delay: 10 * ms},
			{name: "new entry meanwhile", prev: 7, commit: 7, after10ms: func() { p.recordAppend(8) }, delay: 10 * ms, dropped: true},
			{name: "new entry just before", prev: 7, commit: 7},
			{name: "a committed entry", prev: 7, commit: 8, entries: 1},
			{name: "closed", prev: 8, commit: 8, after10ms: func() { close(closed) }, delay: 10 * ms},
		} {
			if step.after10ms != nil {
				time.AfterFunc(10*ms, step.after10ms)
			}

			req := &raft.AppendEntriesRequest{PrevLogEntry: step.prev, LeaderCommitIndex: step.commit, Entries: make([]*raft.Log, step.entries)}
			began := time.Now()
			dropped := !filter.admit(req, closed)
			if delay := time.Since(began); delay != step.delay || dropped != step.dropped {
				t.Errorf("%s: delay %s, dropped %v; want %s, %v", step.name, delay, dropped, step.delay, step.dropped)
			}
		}
	})
}
