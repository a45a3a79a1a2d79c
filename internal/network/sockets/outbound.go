package sockets

import (
	"math"
	"net/netip"
	"slices"
	"strconv"
	"time"
)

// Outbound describes the TCP connections that a container has opened to other hosts or containers.
type Outbound struct {
	// IsOpen means that there is such a connection, or an attempt at one.
	IsOpen bool
	// Dialing holds the destinations that have not answered an attempt to connect.
	Dialing []netip.AddrPort
	// AwaitsAnswer means that the program may be waiting for a peer, as for the end of an ALTER TABLE.
	AwaitsAnswer bool
	// Awaited holds those peers.
	Awaited []netip.AddrPort
	// QuietFor is the time since the last data on any of the connections, if IsOpen.
	QuietFor time.Duration
}

// ReadOutbound describes the outbound connections in the network namespace of process pid. An error means that the
// process has exited or is exiting.
func ReadOutbound(pid int) (Outbound, error) {
	return describeOutbound(pid, func(s socket) bool { return !s.addr.IsLoopback() })
}

// describeOutbound is [ReadOutbound] for the sockets that count.
func describeOutbound(pid int, counts func(socket) bool) (out Outbound, _ error) {
	open, err := listOutbound(pid)
	open = slices.DeleteFunc(open, func(s socket) bool { return !counts(s) })
	if err != nil || len(open) == 0 {
		return out, err
	}

	// A socket without statistics, as on a kernel without the module tcp_diag, counts as waiting.
	connections, _ := ListConnections(pid)
	byEnds := map[[2]netip.AddrPort]Connection{}
	for _, c := range connections {
		byEnds[[2]netip.AddrPort{c.Local, c.Remote}] = c
	}

	out.IsOpen, out.QuietFor = true, math.MaxInt64
	for _, s := range open {
		remote := netip.AddrPortFrom(s.remote, s.remotePort)
		if s.state == tcpSYNSent {
			out.Dialing = append(out.Dialing, remote)
		}

		c := byEnds[[2]netip.AddrPort{netip.AddrPortFrom(s.addr, s.port), remote}]
		if awaitsAnswer(c, s) {
			out.AwaitsAnswer, out.Awaited = true, append(out.Awaited, remote)
		}
		out.QuietFor = min(out.QuietFor, c.SinceSent, c.SinceReceived)
	}
	return out, nil
}

// awaitsAnswer reports whether the last data of a connection went out, or the peer has never sent any.
func awaitsAnswer(c Connection, s socket) bool {
	switch {
	case !c.HasReceived:
		return true
	case c.SinceSent != c.SinceReceived:
		return c.SinceSent < c.SinceReceived
	}

	// A pool's "SELECT 1" and its answer fall into one tick of the kernel, and so do the answer to a migration's
	// "BEGIN" and its next statement.
	return s.hasReplied
}

// listOutbound returns the sockets that are connected or connecting, apart from those on a listening port.
func listOutbound(pid int) (open []socket, _ error) {
	listeners, err := ListTCP(pid)
	if err != nil {
		return nil, err
	}

	err = scanSockets(strconv.Itoa(pid), "tcp", func(s socket) bool {
		isInbound := slices.ContainsFunc(listeners, func(l netip.AddrPort) bool { return l.Port() == s.port })
		if !isInbound && (s.state == tcpEstablished || s.state == tcpSYNSent) {
			open = append(open, s)
		}
		return true
	})
	return open, err
}
