package virtual

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// This file announces a container's calls to services that may sleep, and lets them wait. A container that has no such
// service on its networks gets none of these rules. See docs/internals/design/sleep.md.

const (
	callsChain = "calls"
	calledSet  = "called"
	// callGroup is the NFLOG group of the announcements, in the container's own namespace.
	callGroup = 8383
	// callPause is the least time between two announcements of one address, so that a busy caller costs the daemon
	// little. It is shorter than the second after which TCP repeats a SYN.
	callPause = 500 * time.Millisecond
)

// watched returns the set of the addresses whose calls are announced.
func (f family) watched() rule.Set { return rule.Set{Name: "watched", Key: f.Addr} }

// held returns the set of those to which new TCP connections wait. Unlike a gap, a sleep has no end of its own.
func (f family) held() rule.Set { return rule.Set{Name: "held", Key: f.Addr} }

// called returns the set of those that have just been announced.
func (f family) called() rule.Set {
	return rule.Set{
		Name:    calledSet,
		Key:     f.Addr,
		Dynamic: maxServices,
		Timeout: callPause,
	}
}

func (f family) listCallSets() []rule.Set { return []rule.Set{f.watched(), f.held(), f.called()} }

func watchesCalls(vips []network.VIP) bool {
	return slices.ContainsFunc(vips, func(v network.VIP) bool { return v.IsWatched })
}

// addCallRules queues a chain that runs before a VIP is translated, and so sees the address that the program has used.
func (w *writer) addCallRules() {
	for _, s := range w.listCallSets() {
		w.AddSet(s)
	}

	announce := rule.All(w.Dest().NotIn(w.called()), rule.Log(callGroup), w.Dest().AddTo(w.called()))
	w.AddBaseChain(callsChain, ruleset.Filter(ruleset.Output, ruleset.Mangle), []rule.Rule{
		{w.Dest().NotIn(w.watched()), rule.Accept},
		{rule.FirstSYN, announce},
		{rule.UDP, rule.Request, announce}, // an answer to a sleeper's own question is no call
		{rule.FirstSYN, w.Dest().In(w.held()), rule.Drop},
	})
}

func (w *writer) deleteCallRules() {
	w.DeleteChain(callsChain)
	for _, s := range w.listCallSets() {
		w.DeleteSet(s)
	}
}

// From uapi/linux/netfilter/nfnetlink_log.h.
const (
	logMessagePacket = unix.NFNL_SUBSYS_ULOG << 8
	logMessageConfig = unix.NFNL_SUBSYS_ULOG<<8 | 1

	logConfigCommand   = 1
	logConfigMode      = 2
	logConfigThreshold = 5
	logCommandBind     = 1
	logCopyPacket      = 2
	logAttrPayload     = 9

	logHeaderSize = 4 // struct nfgenmsg
)

// The sizes of the IP headers, which end with the destination (RFC 791, RFC 8200).
const ipv4HeaderSize, ipv6HeaderSize = 20, 40

const bindTimeout = 5 * time.Second

// CallLog receives the announcements of one namespace, which it keeps alive until it is closed.
type CallLog struct{ conn *netlink.Conn }

// OpenCallLog begins to receive the calls to the addresses with [network.VIP.IsWatched]. A namespace can have one log.
func OpenCallLog(ns *netns.Namespace) (*CallLog, error) {
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: ns.FD()})
	if err != nil {
		return nil, fmt.Errorf("open NFLOG: %w", err)
	}

	if err := bindCallGroup(conn); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("bind NFLOG group %d (does the kernel lack nfnetlink_log?): %w", callGroup, err)
	}
	return &CallLog{conn}, nil
}

func bindCallGroup(conn *netlink.Conn) error {
	attrs, err := netlink.MarshalAttributes([]netlink.Attribute{
		{Type: logConfigCommand, Data: []byte{logCommandBind}},
		{Type: logConfigMode, Data: append(binary.BigEndian.AppendUint32(nil, ipv6HeaderSize), logCopyPacket, 0)},
		{Type: logConfigThreshold, Data: binary.BigEndian.AppendUint32(nil, 1)}, // or it collects packets for a second
	})
	if err != nil {
		return err
	}
	if err := conn.SetDeadline(time.Now().Add(bindTimeout)); err != nil {
		return err
	}

	header := binary.BigEndian.AppendUint16([]byte{unix.AF_UNSPEC, unix.NFNETLINK_V0}, callGroup)
	_, err = conn.Send(netlink.Message{
		Header: netlink.Header{Type: logMessageConfig, Flags: netlink.Request | netlink.Acknowledge},
		Data:   append(header, attrs...),
	})
	if err != nil {
		return err
	}

	// The rules of the previous daemon may announce a call before the acknowledgement, which Execute would refuse.
	if _, err := conn.Receive(); err != nil {
		return err
	}
	return conn.SetDeadline(time.Time{})
}

// Next waits for calls, and returns their destinations. After unix.ENOBUFS some are lost, and the log still works.
func (l *CallLog) Next() (called []netip.Addr, _ error) {
	messages, err := l.conn.Receive()
	if err != nil {
		return nil, err
	}

	for _, m := range messages {
		if m.Header.Type != logMessagePacket || len(m.Data) < logHeaderSize {
			continue
		}

		attrs, err := netlink.UnmarshalAttributes(m.Data[logHeaderSize:])
		if err != nil {
			return nil, err
		}
		for _, a := range attrs {
			if a.Type == logAttrPayload {
				called = append(called, parseDestination(a.Data))
			}
		}
	}
	return called, nil
}

// parseDestination returns the destination of an IP packet, or the zero address.
func parseDestination(packet []byte) netip.Addr {
	switch {
	case len(packet) >= ipv4HeaderSize && packet[0]>>4 == 4:
		return netip.AddrFrom4([4]byte(packet[ipv4HeaderSize-4:]))
	case len(packet) >= ipv6HeaderSize && packet[0]>>4 == 6:
		return netip.AddrFrom16([16]byte(packet[ipv6HeaderSize-16:]))
	}
	return netip.Addr{}
}

// Close closes the log, and ends a call of Next.
func (l *CallLog) Close() error { return l.conn.Close() }
