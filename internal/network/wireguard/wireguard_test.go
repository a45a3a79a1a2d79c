package wireguard

import (
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/durable/durabletest"
)

func newKey(t *testing.T) wgtypes.Key {
	t.Helper()
	k, err := wgtypes.GeneratePrivateKey()
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// TestDifference checks that only changed settings are written, so that other sessions continue.
func TestDifference(t *testing.T) {
	now := time.Unix(10000, 0)
	own, a, b := newKey(t), newKey(t).PublicKey(), newKey(t).PublicKey()
	at, moved := netip.MustParseAddrPort("192.0.2.1:7946"), netip.MustParseAddrPort("192.0.2.9:40000")
	peer := func(change ...func(*wgtypes.Peer)) wgtypes.Peer {
		p := wgtypes.Peer{
			PublicKey:                   a,
			Endpoint:                    net.UDPAddrFromAddrPort(at),
			PersistentKeepaliveInterval: keepaliveInterval,
			LastHandshakeTime:           now,
			AllowedIPs:                  []net.IPNet{{IP: net.IP{10, 0, 0, 1}, Mask: net.CIDRMask(32, 32)}},
		}
		for _, fn := range change {
			fn(&p)
		}

		return p
	}
	elsewhere := func(p *wgtypes.Peer) { p.Endpoint = net.UDPAddrFromAddrPort(moved) }
	want := Settings{
		Private: own,
		Port:    7946,
		Peers:   []Peer{{Public: a.String(), Endpoint: at, Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.1")}}},
	}
	known := map[wgtypes.Key]peerState{a: {endpoint: at}}
	for name, tc := range map[string]struct {
		have  wgtypes.Device
		known map[wgtypes.Key]peerState
		want  string
	}{
		"new": {wgtypes.Device{}, nil, "key of this node, port 7946/udp, node at 192.0.2.1:7946"},
		"as it is to be": {wgtypes.Device{
			PrivateKey: own,
			ListenPort: 7946,
			Peers:      []wgtypes.Peer{peer()},
		}, nil, ""},
		"heard from elsewhere": {wgtypes.Device{
			PrivateKey: own,
			ListenPort: 7946,
			Peers:      []wgtypes.Peer{peer(elsewhere)},
		}, known, ""},
		"said to be elsewhere": {wgtypes.Device{
			PrivateKey: own,
			ListenPort: 7946,
			Peers:      []wgtypes.Peer{peer(elsewhere)},
		}, map[wgtypes.Key]peerState{a: {endpoint: moved}}, "node at 192.0.2.1:7946"},
		"not heard there any more": {wgtypes.Device{
			PrivateKey: own,
			ListenPort: 7946,
			Peers: []wgtypes.Peer{peer(elsewhere, func(p *wgtypes.Peer) {
				p.LastHandshakeTime = now.Add(-sessionTimeout)
			})},
		}, known, "node at 192.0.2.1:7946"},
		"another address behind it": {wgtypes.Device{
			PrivateKey: own,
			ListenPort: 7946,
			Peers:      []wgtypes.Peer{peer(func(p *wgtypes.Peer) { p.AllowedIPs[0].IP = net.IP{10, 0, 0, 2} })},
		}, known, "node at 192.0.2.1:7946"},
		"a node that is not on it": {wgtypes.Device{
			PrivateKey: own,
			ListenPort: 7946,
			Peers:      []wgtypes.Peer{peer(), {PublicKey: b}},
		}, known, "stale peer"},
		"another key of this node's": {wgtypes.Device{
			PrivateKey: newKey(t),
			ListenPort: 7946,
			Peers:      []wgtypes.Peer{peer()},
		}, known, "key of this node"},
	} {
		change, changes, err := diffConfig(&tc.have, want, tc.known, now)
		if got := strings.Join(changes, ", "); err != nil || got != tc.want || change.ReplacePeers {
			t.Errorf("%s: %q, want %q: %v", name, got, tc.want, err)
		}
	}

	want.Peers[0].Public = "nonsense"
	if _, _, err := diffConfig(&wgtypes.Device{}, want, nil, now); err == nil {
		t.Error("an invalid key was accepted")
	}
}

// TestUnresponsivePeers checks that a peer is reported only after it has had time to respond.
func TestUnresponsivePeers(t *testing.T) {
	now := time.Unix(10000, 0)
	key := newKey(t).PublicKey()
	for name, tc := range map[string]struct {
		addedAt, lastHandshake time.Time
		want                   bool
	}{
		"new":               {now.Add(-time.Second), time.Time{}, false},
		"never heard":       {now.Add(-time.Minute), time.Time{}, true},
		"heard":             {now.Add(-time.Hour), now.Add(-time.Minute), false},
		"heard no more":     {now.Add(-time.Hour), now.Add(-time.Hour), true},
		"after our restart": {now, now.Add(-time.Hour), false},
	} {
		have := &wgtypes.Device{
			Peers: []wgtypes.Peer{{PublicKey: key, LastHandshakeTime: tc.lastHandshake}, {PublicKey: newKey(t)}},
		}
		got := unresponsivePeers(have, map[wgtypes.Key]peerState{key: {addedAt: tc.addedAt}}, now)
		if (len(got) == 1) != tc.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// TestKeys checks that a key survives restarts until its successor is used, and that the file is private.
func TestKeys(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state", "keys.json")
	load := func() *Keys {
		t.Helper()
		k, err := LoadKeys(filepath.Dir(path), nil)
		if err != nil {
			t.Fatal(err)
		}

		return k
	}
	has := func(k *Keys, public string, want bool) {
		t.Helper()
		private, ok := k.Private(public)
		if ok != want || ok && private.PublicKey().String() != public {
			t.Errorf("private key for %s found: %v, want %v", public, ok, want)
		}
	}
	k := load()
	first := k.Public()
	if got := load().Public(); got != first {
		t.Errorf("after a restart the key is %s, it was %s", got, first)
	}

	if err := k.Renew(); err != nil {
		t.Fatal(err)
	}

	second := k.Public()
	if err := k.Renew(); err != nil || k.Public() != second || second == first {
		t.Errorf("a pending key was replaced: %v", err)
	}

	k = load()
	has(k, first, true)
	has(k, second, true)
	has(k, first, false)
	has(load(), first, false)
	if st, err := os.Stat(path); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("%v %v", st, err)
	}

	if err := os.WriteFile(path, []byte(`["x"]`), 0o600); err != nil {
		t.Fatal(err)
	}

	reports := 0
	replaced, err := LoadKeys(filepath.Dir(path), func(durable.Damage) { reports++ })
	if err != nil || reports != 1 {
		t.Fatalf("a broken file: %d reports, error %v", reports, err)
	}

	has(load(), replaced.Public(), true)
}

func TestKeysFormat1(t *testing.T) {
	k, err := LoadKeys(durabletest.Copy(t, "testdata/format-1"), nil)
	if err != nil {
		t.Fatal(err)
	}

	durabletest.CheckSpecimen(t, "testdata/format-1/keys.json",
		map[string]any{"Format": keysFormat, "Private": []string{k.all[0].String()}})
}
