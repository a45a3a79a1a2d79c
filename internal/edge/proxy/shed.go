package proxy

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// ordinaryLoad is how many connections and requests a client may have before it is the first to be shed.
	ordinaryLoad = 2 * maxStreams
	// shedShare is the inverse of the share of the load that is shed at a time.
	shedShare = 4
	// releaseDelay is how long the goroutines of closed connections get to end.
	releaseDelay = 50 * time.Millisecond
)

// connSet holds the clients' connections, and closes some when there is no room for all.
type connSet struct {
	mu    sync.Mutex
	conns map[*trackedConn]struct{}
	added uint64
}

// trackedConn is a member of a [connSet].
type trackedConn struct {
	client   netip.Addr // zero for a trusted proxy, whose connections count as different clients
	preview  string     // see [Proxy.ServePreview]
	serial   uint64
	requests atomic.Int32 // in flight, including WebSockets
	close    func()
	open     context.Context // of a connection over TCP; done when the edge has closed it
	socket   net.Conn        // nil for QUIC
}

// hasHungUp reports whether the client has closed its side of the connection, although unread bytes may remain.
func (c *trackedConn) hasHungUp() (isClosed bool) {
	conn, isSocket := c.socket.(syscall.Conn)
	if !isSocket {
		return false
	}

	raw, err := conn.SyscallConn()
	if err != nil {
		return true
	}

	err = raw.Control(func(fd uintptr) {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		isClosed = err == nil && n > 0
	})
	return isClosed || err != nil
}

type trackedConnKey struct{}

func (s *connSet) add(client netip.Addr, closeConn func()) *trackedConn {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.conns == nil {
		s.conns = map[*trackedConn]struct{}{}
	}

	s.added++
	c := &trackedConn{client: client, serial: s.added, close: closeConn}
	s.conns[c] = struct{}{}
	return c
}

func (s *connSet) remove(c *trackedConn) {
	s.mu.Lock()
	defer s.mu.Unlock()

	delete(s.conns, c)
}

// shed closes a share of the connections and returns their number.
func (s *connSet) shed() int {
	victims := s.takeVictims()
	for _, c := range victims {
		c.close()
	}

	return len(victims)
}

// shedWhile sheds connections as long as there are any and short reports true, and returns their number.
func (s *connSet) shedWhile(short func() bool) (closed int) {
	for short() {
		n := s.shed()
		if n == 0 {
			break
		}

		closed += n
		time.Sleep(releaseDelay)
	}
	return closed
}

// takeVictims removes the connections to shed: first those of the heaviest clients, then those without a request,
// oldest first. A client with most of the load is heavy however small that is, since one request can take a megabyte.
func (s *connSet) takeVictims() []*trackedConn {
	s.mu.Lock()
	defer s.mu.Unlock()

	type candidate struct {
		*trackedConn
		load int
	}

	total := 0
	byClient := map[netip.Addr]int{}
	candidates := make([]candidate, 0, len(s.conns))
	for c := range s.conns {
		load := 1 + int(c.requests.Load())
		candidates = append(candidates, candidate{c, load})
		byClient[c.client] += load
		total += load
	}

	ordinary := min(ordinaryLoad, total/2)
	delete(byClient, netip.Addr{})
	slices.SortFunc(candidates, func(a, b candidate) int {
		return cmp.Or(
			cmp.Compare(max(byClient[b.client], ordinary), max(byClient[a.client], ordinary)),
			cmp.Compare(min(a.load, 2), min(b.load, 2)),
			cmp.Compare(b.load, a.load),
			cmp.Compare(a.serial, b.serial))
	})

	var victims []*trackedConn
	for freed := 0; freed*shedShare < total; {
		c := candidates[len(victims)]
		delete(s.conns, c.trackedConn)
		victims = append(victims, c.trackedConn)
		freed += c.load
	}

	return victims
}
