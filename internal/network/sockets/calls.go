package sockets

import "net/netip"

// A client that has sent all of its request may be in these states while it waits for the answer.
const (
	tcpFINWait1 = "04"
	tcpFINWait2 = "05"
)

// ListCalled returns the addresses to which programs in the calling thread's namespace have opened a TCP connection
// that is still in use. The value is true if a connection to the address has had no answer yet.
func ListCalled() (isWaiting map[netip.Addr]bool, _ error) {
	isWaiting = map[netip.Addr]bool{}
	isListening := map[uint16]bool{}
	err := scanSockets("thread-self", "tcp", func(s socket) bool {
		isClosed := s.inode == "0" // by its program, while the kernel goes on
		if isClosed || isListening[s.port] {
			return true
		}

		switch s.state {
		case tcpListen:
			isListening[s.port] = true
		case tcpEstablished, tcpSYNSent, tcpFINWait1, tcpFINWait2:
			isWaiting[s.remote] = isWaiting[s.remote] || s.state == tcpSYNSent
		}
		return true
	})
	return isWaiting, err
}
