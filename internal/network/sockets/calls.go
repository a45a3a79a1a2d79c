package sockets

import (
	"bufio"
	"errors"
	"io/fs"
	"net/netip"
	"os"
)

// A client that has sent all of its request may be in these states while it waits for the answer.
const (
	tcpFINWait1 = "04"
	tcpFINWait2 = "05"
)

// ListCalled returns the addresses to which programs in the calling thread's namespace have opened a TCP connection
// that is still in use. The value is true if a connection to the address has had no answer yet.
func ListCalled() (isWaiting map[netip.Addr]bool, _ error) {
	isWaiting = map[netip.Addr]bool{}
	if err := readCalled("/proc/thread-self/net/tcp", isWaiting); err != nil {
		return nil, err
	}

	err := readCalled("/proc/thread-self/net/tcp6", isWaiting)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a kernel may have no IPv6
		return nil, err
	}
	return isWaiting, nil
}

// readCalled adds the outbound connections of a TCP table of /proc, which begins with the listeners.
func readCalled(path string, isWaiting map[netip.Addr]bool) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	isListening := map[uint16]bool{}
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		s, ok := parseSocket(lines.Text())
		isClosed := s.inode == "0" // by its program, while the kernel goes on
		if !ok || isClosed || isListening[s.port] {
			continue
		}

		switch s.state {
		case tcpListen:
			isListening[s.port] = true
		case tcpEstablished, tcpSYNSent, tcpFINWait1, tcpFINWait2:
			isWaiting[s.remote] = isWaiting[s.remote] || s.state == tcpSYNSent
		}
	}
	return lines.Err()
}
