package wireguard

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// Greet greets nodes again that have not answered since their session had to begin anew. Two that greet each other in the same
// moment each answer the other's greeting and forget their own, so that both answers come to nobody, and WireGuard itself tries
// again only after five seconds. Greet can be called after some round trips, and again as long as it says that some are waited
// for. It must run in the interface's namespace.
func (l *Link) Greet(ctx context.Context) (waiting bool, err error) {
	known := maps.Clone(l.told)
	waiting, err = ask(ctx, func(c *wgctrl.Client) (bool, error) {
		have, err := c.Device(l.Name)
		if err != nil {
			return false, err
		}

		again, waiting := greetings(have, known, time.Now())
		if len(again) == 0 {
			return waiting, nil
		}

		return waiting, c.ConfigureDevice(l.Name, wgtypes.Config{Peers: again})
	})
	if err != nil {
		return false, fmt.Errorf("greet nodes by %s: %w", l.Name, err)
	}

	return waiting, nil
}

// greetings are what has an interface greet nodes again, and whether any have not answered. Of two nodes it is the one with the
// smaller key that does it, or they would meet again. Only a node that is new to the interface is greeted at once, so it is
// forgotten first.
func greetings(have *wgtypes.Device, known map[wgtypes.Key]told, now time.Time) (again []wgtypes.PeerConfig, waiting bool) {
	every := keepalive
	for _, p := range have.Peers {
		t, ok := known[p.PublicKey]
		if !ok || t.begun.IsZero() || now.Sub(t.begun) > patience || p.LastHandshakeTime.After(t.begun) {
			continue
		}

		waiting = true
		if bytes.Compare(have.PublicKey[:], p.PublicKey[:]) > 0 {
			continue
		}

		at := p.Endpoint
		if at == nil {
			at = net.UDPAddrFromAddrPort(t.at)
		}

		again = append(again, wgtypes.PeerConfig{PublicKey: p.PublicKey, Remove: true},
			wgtypes.PeerConfig{
				PublicKey:                   p.PublicKey,
				Endpoint:                    at,
				PersistentKeepaliveInterval: &every,
				ReplaceAllowedIPs:           true,
				AllowedIPs:                  p.AllowedIPs,
			})
	}

	return again, waiting
}
