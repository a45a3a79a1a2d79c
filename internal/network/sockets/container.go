package sockets

import (
	"net/netip"
	"slices"
	"strconv"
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
func readAllListeners(pid int) (found []netip.AddrPort, _ error) {
	err := scanSockets(strconv.Itoa(pid), "tcp", func(s socket) bool {
		if s.state != tcpListen {
			return false // so that a busy server costs no more than an idle one
		}

		found = append(found, netip.AddrPortFrom(s.addr, s.port))
		return true
	})
	return found, err
}
