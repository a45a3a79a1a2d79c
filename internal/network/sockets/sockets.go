// Package sockets finds listening sockets and the processes that own them. It only reads /proc.
package sockets

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Socket states in /proc/net/tcp and /proc/net/udp (include/net/tcp_states.h).
const (
	tcpListen      = "0A"
	udpUnconnected = "07"
)

// Owner reports whether a port is bound in the calling thread's namespace, and names its owner as "process NAME
// (PID)". The owner is "" if unknown, as for the kernel or a process in another PID namespace. An unspecified ip
// matches any address.
func Owner(protocol string, ip netip.Addr, port uint16) (owner string, held bool) {
	var inodes []string
	for _, file := range []string{protocol, protocol + "6"} {
		data, err := os.ReadFile("/proc/thread-self/net/" + file)
		if err != nil {
			continue
		}

		for line := range strings.Lines(string(data)) {
			if inode, ok := matchSocket(line, protocol, ip, port); ok {
				inodes = append(inodes, "socket:["+inode+"]")
			}
		}
	}

	if len(inodes) == 0 {
		return "", false
	}

	fds, err := filepath.Glob("/proc/[0-9]*/fd/[0-9]*")
	if err != nil {
		return "", true
	}

	for _, fd := range fds {
		to, err := os.Readlink(fd)
		if err != nil {
			continue // it was closed meanwhile
		}

		for _, inode := range inodes {
			if to == inode {
				dir := filepath.Dir(filepath.Dir(fd))
				name, _ := os.ReadFile(filepath.Join(dir, "comm"))
				return fmt.Sprintf("process %s (%s)", strings.TrimSpace(string(name)), filepath.Base(dir)), true
			}
		}
	}

	return "", true
}

// ListeningPorts returns the ports with a listener in the calling thread's namespace.
func ListeningPorts(protocol string) map[uint16]bool {
	ports := map[uint16]bool{}
	for _, file := range []string{protocol, protocol + "6"} {
		data, err := os.ReadFile("/proc/thread-self/net/" + file)
		if err != nil {
			continue
		}

		for line := range strings.Lines(string(data)) {
			s, ok := parseSocket(line)
			if ok && (protocol == "tcp" && s.state == tcpListen || protocol == "udp" && s.state == udpUnconnected) {
				ports[s.port] = true
			}
		}
	}

	return ports
}

// matchSocket parses a line of /proc/net/{tcp,udp}{,6} and reports whether its socket is bound to ip and port.
func matchSocket(line, protocol string, ip netip.Addr, port uint16) (inode string, ok bool) {
	s, ok := parseSocket(line)
	if !ok || s.port != port || protocol == "tcp" && s.state != tcpListen {
		return "", false
	}
	if strings.Trim(s.addr, "0") == "" || len(s.addr) == 8 && ip.IsUnspecified() {
		return s.inode, true
	}

	// The kernel prints the address in host byte order, which is little-endian on all supported platforms.
	b := ip.As4()
	return s.inode, s.addr == fmt.Sprintf("%02X%02X%02X%02X", b[3], b[2], b[1], b[0])
}

// socket is a line of /proc/net/{tcp,udp}{,6}. addr is the local address in the kernel's hex format.
type socket struct {
	addr  string
	port  uint16
	state string
	inode string
}

func parseSocket(line string) (s socket, ok bool) {
	f := strings.Fields(line)
	if len(f) < 10 {
		return s, false
	}

	addr, num, _ := strings.Cut(f[1], ":")
	n, err := strconv.ParseUint(num, 16, 16)
	return socket{
		addr:  addr,
		port:  uint16(n),
		state: f[3],
		inode: f[9],
	}, err == nil
}
