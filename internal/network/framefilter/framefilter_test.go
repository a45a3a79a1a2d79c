package framefilter

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// passes runs a filter on a frame that is not the host's. The lab's TestReach runs them in the kernel.
func passes(t *testing.T, p Program, frame []byte) bool {
	t.Helper()
	var code []bpf.Instruction
	for _, i := range p {
		instruction := bpf.RawInstruction{Op: i.Code, Jt: i.Jt, Jf: i.Jf, K: i.K}.Disassemble()
		if instruction == (bpf.LoadExtension{Num: bpf.ExtType}) {
			instruction = bpf.LoadConstant{Val: unix.PACKET_OTHERHOST}
		}
		code = append(code, instruction)
	}

	vm, err := bpf.NewVM(code)
	if err != nil {
		t.Fatal(err)
	}

	verdict, err := vm.Run(frame)
	if err != nil {
		t.Fatal(err)
	}
	return verdict != int(drop[0].K)
}

func TestSent(t *testing.T) {
	own, bridge, other := []byte{2, 0, 0, 0, 0, 2}, []byte{2, 0, 0, 0, 0, 1}, []byte{2, 0, 0, 0, 0, 3}
	ip := func(text string) []byte { return netip.MustParseAddr(text).AsSlice() }
	ipv4 := func(from, to string) []byte { return slices.Concat([]byte{8, 0}, make([]byte, 12), ip(from), ip(to)) }
	arp := func(mac []byte, sender, target string) []byte {
		return slices.Concat([]byte{8, 6}, make([]byte, 8), mac, ip(sender), make([]byte, 6), ip(target))
	}
	ndp := func(header, kind byte, target string) []byte {
		return slices.Concat([]byte{0x86, 0xdd, 0x60, 0, 0, 0, 0, 24, header, 255}, ip("fd00::2"), ip("ff02::1"),
			[]byte{kind}, make([]byte, 7), ip(target))
	}

	router := Port{BridgeMAC: bridge}
	router.Gateways = []netip.Prefix{netip.MustParsePrefix("172.18.0.1/23"), netip.MustParsePrefix("fe80::1/64")}
	plain := router
	plain.MAC, plain.Addrs = own, []netip.Addr{netip.MustParseAddr("172.18.0.2"), netip.MustParseAddr("fd00::2")}
	task := plain
	task.IsIsolated = true

	const icmp = unix.IPPROTO_ICMPV6
	for name, tt := range map[string]struct {
		to, packet []byte
		passesFor  string
	}{
		"outward":                     {bridge, ipv4("172.18.0.2", "172.18.2.0"), "task plain router"},
		"to a neighbor":               {other, ipv4("172.18.0.2", "172.18.0.3"), "plain router"},
		"to one through the host":     {bridge, ipv4("172.18.0.2", "172.18.1.3"), ""},
		"to the loopback":             {bridge, ipv4("172.18.0.2", "127.0.0.1"), ""},
		"forged":                      {bridge, ipv4("172.18.0.3", "192.0.2.1"), "router"},
		"behind a second tag":         {bridge, append([]byte{0x81, 0, 0xe0, 0}, ipv4("172.18.0.3", "192.0.2.1")...), ""},
		"ARP for the gateway":         {other, arp(own, "172.18.0.2", "172.18.0.1"), "task plain router"},
		"ARP for a neighbor":          {other, arp(own, "172.18.0.2", "172.18.0.3"), "plain router"},
		"ARP as a neighbor":           {bridge, arp(own, "172.18.0.3", "172.18.0.1"), "router"},
		"ARP with a neighbor's MAC":   {bridge, arp(other, "172.18.0.2", "172.18.0.1"), "router"},
		"solicits the gateway":        {other, ndp(icmp, ndpSolicitation, "fe80::1"), "task plain router"},
		"advertises itself":           {bridge, ndp(icmp, ndpAdvertisement, "fd00::2"), "task plain router"},
		"advertises a neighbor":       {bridge, ndp(icmp, ndpAdvertisement, "fd00::3"), "router"},
		"does so behind an extension": {bridge, ndp(unix.IPPROTO_DSTOPTS, icmp, "fd00::3"), "router"},
	} {
		for kind, port := range map[string]Port{"task": task, "plain": plain, "router": router} {
			got, want := passes(t, port.Sent(), slices.Concat(tt.to, own, tt.packet)), strings.Contains(tt.passesFor, kind)
			if got != want {
				t.Errorf("%s, from a %s: passes: got %v, want %v", name, kind, got, want)
			}
		}
	}
}
