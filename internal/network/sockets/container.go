package sockets

import (
	"bufio"
	"fmt"
	"net/netip"
	"os"
	"slices"
)

// ListTCP returns the addresses of the listening TCP sockets in the network namespace of process pid, sorted. An error
// means that the process has exited or is exiting.
func ListTCP(pid int) ([]netip.AddrPort, error) {
	all, err := queryListeners(pid)
	if err != nil {
		all, err = readAllListeners(pid)
	}

	slices.SortFunc(all, netip.AddrPort.Compare)
	return slices.Compact(all), err // with SO_REUSEPORT, several sockets have one address
}

// readAllListeners is [queryListeners] for any kernel. It takes milliseconds, because the tables of /proc walk the
// buckets for all of the host's connections, whose number grows with its memory.
func readAllListeners(pid int) ([]netip.AddrPort, error) {
	// IPv6 comes first: its file is missing both on a kernel without it and after an exit, which IPv4 then reveals.
	v6, err := readListeners(fmt.Sprintf("/proc/%d/net/tcp6", pid))
	if err != nil && !os.IsNotExist(err) {
		return nil, err
	}

	v4, err := readListeners(fmt.Sprintf("/proc/%d/net/tcp", pid))
	if err != nil {
		return nil, err
	}
	return slices.Concat(v4, v6), nil
}

// readListeners reads a TCP table of /proc up to its first connection. The kernel lists the listeners first, so a busy
// server costs no more than an idle one.
func readListeners(path string) ([]netip.AddrPort, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	var found []netip.AddrPort
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		s, ok := parseSocket(lines.Text())
		if !ok {
			continue // the heading
		}
		if s.state != tcpListen {
			break
		}

		found = append(found, netip.AddrPortFrom(s.addr, s.port))
	}

	return found, lines.Err()
}
