package sockets

import (
	"fmt"
	"os"
	"strings"
)

// Listens reports whether the network namespace of process pid has a listening TCP or unconnected UDP socket on a
// non-loopback address. An error means that the process has exited or is exiting.
func Listens(pid int) (bool, error) {
	for protocol, open := range map[string]string{"tcp": tcpListen, "udp": udpUnconnected} {
		for _, version := range []string{"", "6"} {
			data, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/%s%s", pid, protocol, version))
			if err != nil && (version == "" || !os.IsNotExist(err)) { // a kernel may have no IPv6
				return false, err
			}

			for line := range strings.Lines(string(data)) {
				s, ok := parseSocket(line)
				if ok && s.state == open && !s.addr.IsLoopback() {
					return true, nil
				}
			}
		}
	}

	return false, nil
}
