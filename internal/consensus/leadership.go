package consensus

import (
	"sync"
	"sync/atomic"
	"time"
)

// leadershipQueue passes on raft's notices of leadership, each in turn, without ever holding up raft.
type leadershipQueue struct {
	notify chan bool
	out    chan bool
	stop   chan struct{}
	once   sync.Once
	done   chan struct{}
	since  atomic.Pointer[time.Time] // nil while this manager does not lead
}

func newLeadershipQueue() *leadershipQueue {
	l := &leadershipQueue{
		notify: make(chan bool),
		out:    make(chan bool),
		stop:   make(chan struct{}),
		done:   make(chan struct{}),
	}
	go l.run()
	return l
}

func (l *leadershipQueue) run() {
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

			queue = append(queue, isLeader)
		case out <- next:
			queue = queue[1:]
		case <-l.stop:
			return
		}
	}
}

// close ends the goroutine and closes the channel. Raft must be shut down before.
func (l *leadershipQueue) close() {
	l.once.Do(func() { close(l.stop) })
	<-l.done
}
