package consensus

import (
	"sync"
	"sync/atomic"
	"time"
)

// leadershipQueue forwards Raft's leadership notifications in order, without ever blocking Raft.
type leadershipQueue struct {
	notify chan bool // from Raft
	out    chan bool // to the reader of LeadershipCh
	stop   chan struct{}
	once   sync.Once
	done   chan struct{}
	since  atomic.Pointer[time.Time] // when this manager became leader; nil on a follower
}

// newLeadershipQueue starts a queue that also calls changed, which must not block, at every notification.
func newLeadershipQueue(changed func()) *leadershipQueue {
	l := &leadershipQueue{
		notify: make(chan bool),
		out:    make(chan bool),
		stop:   make(chan struct{}),
		done:   make(chan struct{}),
	}
	go l.run(changed)
	return l
}

func (l *leadershipQueue) run(changed func()) {
	defer close(l.done)
	defer close(l.out)

	var queue []bool
	for {
		var out chan bool
		var next bool
		if len(queue) > 0 {
			out, next = l.out, queue[0]
		}

		select {
		case isLeader := <-l.notify:
			l.since.Store(nil)
			if isLeader {
				now := time.Now()
				l.since.Store(&now)
			}

			changed()
			queue = append(queue, isLeader)
		case out <- next:
			queue = queue[1:]
		case <-l.stop:
			return
		}
	}
}

// close stops the goroutine and closes the out channel. Raft must already be shut down.
func (l *leadershipQueue) close() {
	l.once.Do(func() { close(l.stop) })
	<-l.done
}
