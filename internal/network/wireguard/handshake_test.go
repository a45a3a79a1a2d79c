package wireguard

import (
	"bytes"
	"net/netip"
	"testing"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// TestHandshakeRetries checks that only one side of a pending handshake retries, and that other peers are untouched.
func TestHandshakeRetries(t *testing.T) {
	now := time.Unix(10000, 0)
	small, large := newKey(t).PublicKey(), newKey(t).PublicKey()
	if bytes.Compare(small[:], large[:]) > 0 {
		small, large = large, small
	}

	resetAt := now.Add(-time.Second)
	for name, tc := range map[string]struct {
		own, other             wgtypes.Key
		resetAt, lastHandshake time.Time
		retried, pending       bool
	}{
		"has not answered":          {small, large, resetAt, resetAt.Add(-time.Minute), true, true},
		"greets by itself":          {large, small, resetAt, time.Time{}, false, true},
		"has answered":              {small, large, resetAt, resetAt.Add(time.Millisecond), false, false},
		"nothing has changed":       {small, large, time.Time{}, time.Time{}, false, false},
		"WireGuard has tried again": {small, large, now.Add(-rekeyTimeout - time.Second), time.Time{}, false, false},
	} {
		have := &wgtypes.Device{
			PublicKey: tc.own,
			Peers: []wgtypes.Peer{{PublicKey: tc.other, LastHandshakeTime: tc.lastHandshake},
				{PublicKey: newKey(t)}},
		}
		state := peerState{endpoint: netip.MustParseAddrPort("192.0.2.1:7946"), resetAt: tc.resetAt}
		retries, pending := handshakeRetries(have, map[wgtypes.Key]peerState{tc.other: state}, now)
		if retried := len(retries) == 2 && retries[0].Remove && retries[1].PublicKey == tc.other && !retries[1].Remove; retried != tc.retried ||
			pending != tc.pending || !retried && len(retries) > 0 {
			t.Errorf("%s: %v, waited for: %t", name, retries, pending)
		}
	}
}
