package probe

import (
	"encoding/binary"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/test/need"
)

var token = Token{1, 2, 3, 4, 5}

// ipPacket returns p as it is on a wire, from 10.0.0.1 to 10.0.0.2.
func ipPacket(p Packet, token Token, checksum uint16) []byte {
	data := append(make([]byte, headersSize), p.payload(token)...)
	copy(data, []byte{0x45, 0, 0, 0, 0, 0, 0, 0, 64, 17, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2, 0, 1, 0, DiscardPort})
	binary.BigEndian.PutUint16(data[2:], uint16(p.Size))
	binary.BigEndian.PutUint16(data[ipSize+4:], uint16(p.Size-ipSize))
	binary.BigEndian.PutUint16(data[ipSize+6:], checksum)
	return data
}

// specimen has an odd size. specimenSum is its checksum, computed by another program.
var specimen = Packet{Size: 101, Round: 3}

const specimenSum = 0x7a39

func TestParseArrival(t *testing.T) {
	good := ipPacket(specimen, token, specimenSum)
	bare := Packet{Size: 101, Round: 3, Bare: true}
	for name, tc := range map[string]struct {
		data       []byte
		unfinished bool
		want       Arrival
	}{
		"intact":        {good, false, Arrival{Packet: specimen}},
		"corrupt":       {ipPacket(specimen, token, 1), false, Arrival{Packet: specimen, Corrupt: true}},
		"unfinished":    {ipPacket(specimen, token, 1), true, Arrival{Packet: specimen}},
		"bare":          {ipPacket(bare, token, 0), false, Arrival{Packet: bare}},
		"another token": {ipPacket(specimen, Token{1, 2, 3, 4}, 1), true, Arrival{}},
		"cut":           {good[:100], true, Arrival{}},
		"merged":        {slices.Concat(good, good[headersSize:]), true, Arrival{}},
	} {
		if got, ok := parseArrival(tc.data, token, tc.unfinished); got != tc.want || ok != (tc.want != Arrival{}) {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, ok, tc.want)
		}
	}
}

func FuzzParseArrival(f *testing.F) {
	f.Add(ipPacket(specimen, token, specimenSum))
	f.Fuzz(func(t *testing.T, data []byte) {
		if a, ok := parseArrival(data, token, false); ok && a.Size != len(data) {
			t.Errorf("%d bytes arrived as %+v", len(data), a)
		}
	})
}

func TestSendIsBounded(t *testing.T) {
	tunnel := &Tunnel{End: End{MTU: 1450}}
	for _, packets := range [][]Packet{
		{{Size: MinSize - 1}},
		{{Size: 1451}},
		slices.Repeat([]Packet{specimen}, MaxPackets+1),
	} {
		if err := tunnel.Send(t.Context(), token, packets); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%d packets of %d bytes: got %v, want a refusal", len(packets), packets[0].Size, err)
		}
	}
}

// TestWatcherVerifiesTheInnerChecksum feeds a VXLAN device, in a namespace of its own, what a faulty offload makes: a
// good packet with a bad one inside.
func TestWatcherVerifiesTheInnerChecksum(t *testing.T) {
	need.Root(t)
	device := &netlink.Vxlan{LinkAttrs: netlink.LinkAttrs{Name: "vx", Flags: net.FlagUp}, VxlanId: 1, Port: 4789}
	tunnel := &Tunnel{NetNS: filepath.Join(t.TempDir(), "ns")}
	t.Cleanup(func() { must(t, netns.Remove(tunnel.NetNS)) })

	var conn net.Conn
	must(t, netns.Create(tunnel.NetNS, func() (err error) {
		if err := netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1}}); err != nil {
			return err
		}
		if err := netlink.LinkAdd(device); err != nil {
			return err
		}

		conn, err = net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.MustParseAddrPort("127.0.0.1:4789")))
		return err
	}))
	defer conn.Close()

	tunnel.Device = device.Index
	w, err := tunnel.Watch(token)
	must(t, err)
	defer w.Close()
	must(t, w.socket.SetReadDeadline(time.Now().Add(time.Minute)))

	// Without an outer checksum to finish, the kernel takes the packet as one from a wire.
	raw, err := conn.(*net.UDPConn).SyscallConn()
	must(t, err)
	must(t, setOptions(raw, option{unix.SOL_SOCKET, unix.SO_NO_CHECK, 1}))

	headers := []byte{8, 0, 0, 0, 0, 0, 1, 0, 255, 255, 255, 255, 255, 255, 2, 0, 0, 0, 0, 1, 8, 0} // VXLAN, Ethernet
	for _, sum := range []uint16{specimenSum, 1} {
		_, err := conn.Write(slices.Concat(headers, ipPacket(specimen, token, sum)))
		must(t, err)

		got, err := w.Next()
		if want := (Arrival{Packet: specimen, Corrupt: sum != specimenSum}); got != want || err != nil {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
