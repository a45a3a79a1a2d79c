// Package sockets finds listening sockets and the processes that own them. It changes nothing.
package sockets

import (
	"bufio"
	"encoding/binary"
	"encoding/hex"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Socket states in /proc/net/tcp and /proc/net/udp (include/net/tcp_states.h).
const (
	tcpEstablished = "01"
	tcpSYNSent     = "02"
	tcpListen      = "0A"
	udpUnconnected = "07"
)

// listeningStates holds the state in which a socket of each protocol accepts traffic.
var listeningStates = map[string]string{"tcp": tcpListen, "udp": udpUnconnected}

// Owner reports whether a port is bound in the calling thread's namespace, and names its owner as "process NAME
// (PID)". The owner is "" if unknown, as for the kernel or a process in another PID namespace. An unspecified ip
// matches any address of its family.
func Owner(protocol string, ip netip.Addr, port uint16) (owner string, held bool) {
	var inodes []string
	_ = scanSockets("thread-self", protocol, func(s socket) bool { // SCTP has no such table
		if s.isBoundTo(protocol, ip, port) {
			inodes = append(inodes, "socket:["+s.inode+"]")
		}
		return true
	})

	if len(inodes) == 0 {
		return "", false
	}

	fds, _ := filepath.Glob("/proc/[0-9]*/fd/[0-9]*") // the pattern is valid
	for _, fd := range fds {
		if to, err := os.Readlink(fd); err == nil && slices.Contains(inodes, to) {
			dir := filepath.Dir(filepath.Dir(fd))
			return describeProcess(readProcessName(dir), dir), true
		}
	}

	return "", true
}

// ListeningPorts returns the ports with a listener in the calling thread's namespace.
func ListeningPorts(protocol string) map[uint16]bool {
	ports := map[uint16]bool{}
	for _, s := range listListening(protocol) {
		ports[s.port] = true
	}
	return ports
}

// ListBoundTo returns the ports whose listeners are bound to this very address, such as "53/udp".
func ListBoundTo(addr netip.Addr) (ports []string) {
	for _, protocol := range []string{"tcp", "udp"} {
		for _, s := range listListening(protocol) {
			if s.addr.Unmap() == addr {
				ports = append(ports, strconv.Itoa(int(s.port))+"/"+protocol)
			}
		}
	}

	slices.Sort(ports)
	return slices.Compact(ports)
}

// listListening returns the sockets that accept a protocol's traffic in the calling thread's namespace.
func listListening(protocol string) (found []socket) {
	_ = scanSockets("thread-self", protocol, func(s socket) bool { // SCTP has no such table
		if s.state == listeningStates[protocol] {
			found = append(found, s)
		}
		return true
	})
	return found
}

// scanSockets calls visit with the "tcp" or "udp" sockets in the network namespace of a process, which is named as in
// /proc. If visit returns false, the rest of that address family is skipped. Each TCP table begins with its listeners.
func scanSockets(process, protocol string, visit func(socket) bool) error {
	// IPv6 comes first: its file is missing both on a kernel without it and after an exit, which IPv4 then reveals.
	path := filepath.Join("/proc", process, "net", protocol)
	if err := scanTable(path+"6", visit); err != nil && !os.IsNotExist(err) {
		return err
	}
	return scanTable(path, visit)
}

func scanTable(path string, visit func(socket) bool) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	lines := bufio.NewScanner(f)
	for lines.Scan() {
		if s, ok := parseSocket(lines.Text()); ok && !visit(s) {
			break
		}
	}
	return lines.Err()
}

// isBoundTo reports whether the socket holds a port at ip.
func (s socket) isBoundTo(protocol string, ip netip.Addr, port uint16) bool {
	if s.port != port || protocol == "tcp" && s.state != tcpListen {
		return false
	}

	sameFamily := s.addr.Is4() == ip.Is4()
	if s.addr.IsUnspecified() {
		return sameFamily || s.addr.Is6() // a socket on :: usually takes IPv4 too
	}

	return s.addr == ip.WithZone("") || sameFamily && ip.IsUnspecified()
}

// socket is a line of /proc/net/{tcp,udp}{,6}. addr is the local address.
type socket struct {
	addr       netip.Addr
	port       uint16
	remote     netip.Addr
	remotePort uint16
	state      string
	inode      string
	// hasReplied is the kernel's "pingpong" flag. It is set when data goes out right after data has come in, and
	// cleared when the kernel has had to acknowledge data without any reply to send along.
	hasReplied bool
}

func parseSocket(line string) (s socket, ok bool) {
	f := strings.Fields(line)
	if len(f) < 10 {
		return s, false
	}

	addr, num, _ := strings.Cut(f[1], ":")
	remote, remoteNum, _ := strings.Cut(f[2], ":")
	port, err := strconv.ParseUint(num, 16, 16)
	remotePort, _ := strconv.ParseUint(remoteNum, 16, 16) // it has the same form as the local one
	s = socket{
		addr:       parseAddr(addr),
		port:       uint16(port),
		remote:     parseAddr(remote),
		remotePort: uint16(remotePort),
		state:      f[3],
		inode:      f[9],
	}

	const ackColumn = 14 // only a full TCP socket has it
	if len(f) > ackColumn {
		flags, _ := strconv.Atoi(f[ackColumn])
		s.hasReplied = flags&1 == 1
	}
	return s, err == nil
}

// parseAddr parses an address that the kernel has printed as 32-bit words in host byte order. It returns the zero
// address for other input.
func parseAddr(text string) netip.Addr {
	b, err := hex.DecodeString(text)
	if err != nil || len(b)%4 != 0 {
		return netip.Addr{}
	}

	for word := range slices.Chunk(b, 4) {
		binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word))
	}

	a, _ := netip.AddrFromSlice(b)
	return a.Unmap()
}
