package consensus

import (
	"math"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// pacer slows down the requests that an idle leader repeats.
//
// Raft tells followers the commit index with the next entries or, without any, on a timer that never stops. That
// timer must be short for followers to see changes promptly, and would then be most of an idle manager's work. So a
// pipeline holds back a request that repeats the previous one. To Raft this is a slow network. Heartbeats use
// another connection and are never held.
type pacer struct {
	minDelay, maxDelay time.Duration

	mu        sync.Mutex
	lastIndex uint64        // of the local log
	released  chan struct{} // closed and replaced by release
}

func newPacer(heartbeatTimeout time.Duration) *pacer {
	return &pacer{minDelay: heartbeatTimeout / 10, maxDelay: 2 * heartbeatTimeout, released: make(chan struct{})}
}

// recordAppend notes the log's new last index and releases the pipelines, which now have entries to send.
func (p *pacer) recordAppend(lastIndex uint64) {
	p.mu.Lock()
	p.lastIndex = lastIndex
	p.mu.Unlock()

	p.release()
}

// stop ends all delays for good, so that Raft can shut down. No request follows the index that it records.
func (p *pacer) stop() { p.recordAppend(math.MaxUint64) }

// release ends all delays and resets their backoff.
func (p *pacer) release() {
	p.mu.Lock()
	defer p.mu.Unlock()

	close(p.released)
	p.released = make(chan struct{})
}

// watch returns the log's last index, and a channel that the next release closes.
func (p *pacer) watch() (uint64, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lastIndex, p.released
}

// watchHeartbeat releases the pipelines if a heartbeat is late or fails. After packet loss, their requests keep up the
// contact instead. After a member's restart, they make Raft reconnect. The caller must call done with the outcome.
func (p *pacer) watchHeartbeat() (done func(error)) {
	late := time.AfterFunc(p.minDelay, p.release)
	return func(err error) {
		late.Stop()
		if err != nil {
			p.release()
		}
	}
}

// repeatFilter applies a pacer to one pipeline. It is not safe for concurrent use.
type repeatFilter struct {
	pacer     *pacer
	announced uint64        // the commit index that the member was sent, as far as it has the entries
	delay     time.Duration // of the previous request
}

// admit delays a request that tells the member nothing new, with exponential backoff, or until closed is closed. It
// returns false if new entries have made the request obsolete; Raft sends them next.
func (f *repeatFilter) admit(req *raft.AppendEntriesRequest, closed <-chan struct{}) bool {
	// While entries are uncommitted, only Raft's timer will notice their commit.
	allCommitted := req.LeaderCommitIndex == req.PrevLogEntry
	repeated := len(req.Entries) == 0 && req.LeaderCommitIndex == f.announced
	f.announced = min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries)))

	lastIndex, released := f.pacer.watch()
	if !repeated || !allCommitted || lastIndex != req.PrevLogEntry {
		f.delay = 0
		return true
	}

	f.delay = min(max(2*f.delay, f.pacer.minDelay), f.pacer.maxDelay)
	select {
	case <-time.After(f.delay):
	case <-released:
		f.delay = 0
	case <-closed:
	}

	lastIndex, _ = f.pacer.watch()
	return lastIndex == req.PrevLogEntry
}
