package tunnelcheck

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/network/probe"
)

// fate is what the way to a node does with a packet.
type fate func(probe.Packet) (arrives, corrupt bool)

// fakeNode is a node and the way to it.
type fakeNode struct {
	end  probe.End
	fate fate
	// hangs means that it begins to watch, sends one round, and then responds no more.
	hangs    bool
	watchErr error

	mu     sync.Mutex
	stream *json.Encoder
	rounds int
}

// fakeNodes implements [Nodes] for the nodes a and b.
type fakeNodes map[string]*fakeNode

var (
	nodeA = Node{ID: "a", Name: "a", Addr: netip.MustParseAddr("192.0.2.1")}
	nodeB = Node{ID: "b", Name: "b", Addr: netip.MustParseAddr("192.0.2.2")}
)

func newFakeNodes() fakeNodes {
	nodes := fakeNodes{}
	for _, n := range []Node{nodeA, nodeB} {
		nodes[n.ID] = &fakeNode{fate: upTo(65535), end: probe.End{
			MTU:      1450,
			Overhead: 50,
			Addr:     netip.AddrPortFrom(n.Addr, 4789),
			Uplink:   probe.Uplink{Name: "eth0", MTU: 1500},
		}}
	}

	return nodes
}

func (f fakeNodes) Watch(_ context.Context, id string, _ Request) (io.ReadCloser, error) {
	n := f[id]
	if n.watchErr != nil {
		return nil, n.watchErr
	}

	r, w := io.Pipe()
	n.stream = json.NewEncoder(w)
	go json.NewEncoder(w).Encode(n.end)
	return r, nil
}

func (f fakeNodes) Send(ctx context.Context, id string, r Request) error {
	from, to := f[id], f[r.Peer]
	from.mu.Lock()
	from.rounds++
	hangs := from.hangs && from.rounds > 1
	from.mu.Unlock()
	if hangs {
		<-ctx.Done()
		return ctx.Err()
	}
	if len(r.Packets) > probe.MaxPackets {
		return errors.New("too many packets")
	}

	for _, p := range r.Packets {
		if arrives, corrupt := to.fate(p); arrives && !to.hangs {
			_ = to.stream.Encode(probe.Arrival{Packet: p, Corrupt: corrupt}) // fails once the check has ended
		}
	}

	return nil
}

func (f fakeNodes) check(t *testing.T) shoalapi.Tunnel {
	return Check(t.Context(), f, []Pair{{From: nodeA, To: nodeB}}, false)[0]
}

func upTo(size int) fate { return func(p probe.Packet) (bool, bool) { return p.Size <= size, false } }

func TestVerdicts(t *testing.T) {
	const offloadOff = "ethtool -K eth0 tx-checksum-ip-generic off"
	for name, tc := range map[string]struct {
		arrange       func(a, b *fakeNode)
		status        shoalapi.TunnelStatus
		found, remedy string
		within        time.Duration // of the test's own clock
	}{
		"healthy": {func(_, _ *fakeNode) {}, "ok", "1450 bytes arrive both ways", "", 0},
		"first round lost": {func(_, b *fakeNode) {
			b.fate = func(p probe.Packet) (bool, bool) { return p.Round > 0, false }
		}, "ok", "both ways", "", time.Second},
		"closed one way": {func(a, _ *fakeNode) { a.fate = upTo(0) },
			"broken", "from b to a; open 4789/udp from 192.0.2.2 to 192.0.2.1,", "", 2 * time.Second},
		"closed on VMware": {func(a, b *fakeNode) { a.fate, b.fate, b.end.Uplink.Driver = upTo(0), upTo(0), "vmxnet3" },
			"broken", "between 192.0.2.1 and 192.0.2.2, in the hosts' firewalls and in the provider's; on VMware", "",
			2 * time.Second},
		"handshake after five seconds": {func(a, b *fakeNode) {
			began := time.Now()
			a.end.Encrypted, b.end.Encrypted = true, true
			b.fate = func(probe.Packet) (bool, bool) { return time.Since(began) > 5400*time.Millisecond, false }
		}, "ok", "encrypted", "", 6 * time.Second},
		"narrow": {func(a, b *fakeNode) { a.fate, b.fate = upTo(1350), upTo(1377) },
			"broken", "1450 bytes do not; the path carries 1400 ", "ip link set eth0 mtu 1400", time.Second},
		"narrow, with other interfaces": {func(a, b *fakeNode) { b.fate, b.end.Uplink.Name = upTo(1449), "ens3" },
			"broken", "on a, and that of ens3 on b", "ip link set eth0 mtu 1499", time.Second},
		"jumbo frames on one node": {func(a, b *fakeNode) { a.end.MTU, b.fate = 8950, upTo(1454) },
			"uneven", "a sends up to 8950 bytes, and b takes 1450", "ip link set eth0 mtu 1500", time.Second},
		"offload damages": {func(_, b *fakeNode) {
			b.fate = func(p probe.Packet) (bool, bool) { return true, !p.Bare }
		}, "broken", "from a to b arrive with wrong checksums", offloadOff, 2 * time.Second},
		"offload drops": {func(a, _ *fakeNode) {
			a.fate = func(p probe.Packet) (bool, bool) { return p.Bare, false }
		}, "broken", "turn that off on b,", offloadOff, 2 * time.Second},
		"path dies": {func(_, b *fakeNode) {
			b.fate = func(p probe.Packet) (bool, bool) { return p.Round == 0 && p.Size < 500, false }
		}, "untested", "too many packets from a to b are lost", "", PairTimeout},
		"node refuses": {func(_, b *fakeNode) { b.watchErr = errors.New("no") }, "untested", "not tested: b: no", "", 0},
		"node hangs":   {func(_, b *fakeNode) { b.hangs = true }, "untested", "b did not answer", "", PairTimeout},
		"odd interface": {func(_, b *fakeNode) { b.end.Uplink.Name = "a b" },
			"untested", `on the interface "a b"`, "", 0},
		"odd zone": {func(_, b *fakeNode) { b.end.Addr = netip.MustParseAddrPort("[fe80::1%a b]:1") },
			"untested", `has the zone "a b"`, "", 0},
		"odd MTU":   {func(_, b *fakeNode) { b.end.MTU = 1 << 40 }, "untested", "has the MTU", "", 0},
		"switching": {func(_, b *fakeNode) { b.end.Encrypted = true }, "untested", "switching", "", 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := newFakeNodes()
				tc.arrange(nodes["a"], nodes["b"])

				began := time.Now()
				got := nodes.check(t)
				if got.Status != tc.status || !strings.Contains(got.Found, tc.found) || got.Remedy != tc.remedy {
					t.Errorf("got %+v, want %s, %q and %q", got, tc.status, tc.found, tc.remedy)
				}
				if took := time.Since(began); took > tc.within {
					t.Errorf("took %s, want at most %s", took, tc.within)
				}
			})
		})
	}
}

// TestLossChangesNoVerdict drops a tenth of the packets on paths of many sizes.
func TestLossChangesNoVerdict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 2))
		for limit := 1450; limit > 500; limit -= 19 {
			nodes := newFakeNodes()
			nodes["b"].fate = func(p probe.Packet) (bool, bool) { return p.Size <= limit && random.IntN(10) > 0, false }

			want := fmt.Sprintf("the path carries %d ", limit+50)
			if limit == 1450 {
				want = "1450 bytes arrive"
			}

			if got := nodes.check(t); !strings.Contains(got.Found, want) {
				t.Errorf("got %+v, want %q", got, want)
			}
		}
	})
}

// FuzzWatch lets a node stream anything. The check must end, with a verdict of bounded length.
func FuzzWatch(f *testing.F) {
	f.Add(`{"MTU":1450,"Addr":"192.0.2.2:4789"} {"Size":1450} {"Size":-1,"Corrupt":true}`)
	f.Add(`{"MTU":1450,"Uplink":{"Name":"` + strings.Repeat("a", 5000) + `"}}`)
	f.Fuzz(func(t *testing.T, stream string) {
		synctest.Test(t, func(t *testing.T) {
			got := Check(t.Context(), streamingNodes(stream), []Pair{{From: nodeA, To: nodeB}}, false)[0]
			if length := utf8.RuneCountInString(got.Found); length == 0 || length > 1000 {
				t.Errorf("the verdict has %d characters: %.100q", length, got.Found)
			}
		})
	})
}

// streamingNodes implements [Nodes] with the same text for every watch.
type streamingNodes string

func (s streamingNodes) Watch(context.Context, string, Request) (io.ReadCloser, error) {
	return io.NopCloser(strings.NewReader(string(s))), nil
}

func (streamingNodes) Send(context.Context, string, Request) error { return nil }

func TestRecordsThatDecide(t *testing.T) {
	down, ipv6 := nodeB, nodeB
	down.Obstacle = "is down"
	ipv6.Addr = netip.MustParseAddr("2001:db8::2")

	got := Check(t.Context(), nil, []Pair{{From: nodeA, To: down}, {From: nodeA, To: ipv6}}, false)
	if got[0].Status != shoalapi.TunnelUntested || got[0].Found != "not tested: b is down" {
		t.Errorf("a node that is down: %+v", got[0])
	}
	if got[1].Status != shoalapi.TunnelBroken || !strings.Contains(got[1].Found, "--data-path-addr") {
		t.Errorf("two address families: %+v", got[1])
	}
}

func TestChoosePairs(t *testing.T) {
	var all []Node
	for _, name := range strings.Split("mlkjihgfedcba", "") {
		all = append(all, Node{ID: name, Name: name})
	}
	all[slices.IndexFunc(all, func(n Node) bool { return n.Name == "d" })].Obstacle = "is down"

	for _, tc := range []struct {
		all               []Node
		chosen, preferred string
		want              string
	}{
		{all[:1], "m", "", ""},
		{all[:3], "k l m", "", "kl km lm"},
		{all[9:], "c", "", "ca cb cd"},
		{all, "c", "", "ce cf cg ch ci cj ck cl cm ca"},
		{all, "c", "d b", "cb cd ce cf cg ch ci cj ck cl"},
	} {
		var got []string
		for _, p := range ChoosePairs(tc.all, strings.Fields(tc.chosen), strings.Fields(tc.preferred)) {
			got = append(got, p.From.Name+p.To.Name)
		}

		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s of %d nodes: got %s, want %s", tc.chosen, len(tc.all), got, tc.want)
		}
	}
}

func TestEveryNodeOfALargeSwarmGetsAPeer(t *testing.T) {
	var all []Node
	var ids []string
	for i := range 200 {
		all = append(all, Node{ID: fmt.Sprint(i)})
		ids = append(ids, fmt.Sprint(i))
	}

	if got := len(ChoosePairs(all, ids, nil)); got != len(all) {
		t.Errorf("got %d pairs, want %d", got, len(all))
	}
}
