package sockets

import (
	"bufio"
	"fmt"
	"os"
	"slices"
)

// HasOutboundConnection reports whether the network namespace of process pid has opened a TCP connection to another
// host or container, or is opening one. An error means that the process has exited or is exiting.
func HasOutboundConnection(pid int) (bool, error) {
	listeners, err := ListTCP(pid)
	if err != nil {
		return false, err
	}

	var listeningPorts []uint16
	for _, listener := range listeners {
		listeningPorts = append(listeningPorts, listener.Port())
	}

	for _, table := range []string{"tcp", "tcp6"} {
		found, err := findOutboundConnection(fmt.Sprintf("/proc/%d/net/%s", pid, table), listeningPorts)
		if found || (err != nil && !os.IsNotExist(err)) { // a kernel may have no IPv6
			return found, err
		}
	}
	return false, nil
}

// findOutboundConnection searches a TCP table of /proc. A connection on a listening port is an inbound one.
func findOutboundConnection(path string, listeningPorts []uint16) (bool, error) {
	f, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()

	lines := bufio.NewScanner(f)
	for lines.Scan() {
		s, ok := parseSocket(lines.Text())
		isOpen := ok && (s.state == tcpEstablished || s.state == tcpSYNSent)
		if isOpen && !s.addr.IsLoopback() && !slices.Contains(listeningPorts, s.port) {
			return true, nil
		}
	}
	return false, lines.Err()
}
