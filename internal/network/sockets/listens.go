package sockets

import (
	"fmt"
	"os"
	"strings"
)

// loopback6 is ::1 as the kernel prints it in /proc/net/tcp6.
const loopback6 = "00000000000000000000000001000000"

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
				loopback := s.addr == loopback6 || len(s.addr) == 8 && strings.HasSuffix(s.addr, "7F")
				if ok && s.state == open && !loopback {
					return true, nil
				}
			}
		}
	}

	return false, nil
}
