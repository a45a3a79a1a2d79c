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

// RetryHandshakes greets nodes again that have not answered since their session had to begin anew. Two that greet each other in the same
// moment each answer the other's greeting and forget their own, so that both answers come to nobody, and WireGuard itself tries
// again only after five seconds. Greet can be called after some round trips, and again as long as it says that some are waited
// for. It must run in the interface's namespace.
func (l *Link) RetryHandshakes(ctx context.Context) (pending bool, err error) {
	known := maps.Clone(l.peers)
	pending, err = withClient(ctx, func(c *wgctrl.Client) (bool, error) {
		have, err := c.Device(l.Name)
		if err != nil {
			return false, err
		}

		retries, pending := handshakeRetries(have, known, time.Now())
		if len(retries) == 0 {
			return pending, nil
		}

		return pending, c.ConfigureDevice(l.Name, wgtypes.Config{Peers: retries})
	})
	if err != nil {
		return false, fmt.Errorf("greet nodes by %s: %w", l.Name, err)
	}

	return pending, nil
}

// handshakeRetries are what has an interface greet nodes again, and whether any have not answered. Of two nodes it is the one with the
// smaller key that does it, or they would meet again. Only a node that is new to the interface is greeted at once, so it is
// forgotten first.
func handshakeRetries(have *wgtypes.Device, known map[wgtypes.Key]peerState, now time.Time) (retries []wgtypes.PeerConfig, pending bool) {
	keepalive := keepaliveInterval
	for _, p := range have.Peers {
		state, ok := known[p.PublicKey]
		if !ok || state.resetAt.IsZero() || now.Sub(state.resetAt) > rekeyTimeout || p.LastHandshakeTime.After(state.resetAt) {
			continue
		}

		pending = true
		if bytes.Compare(have.PublicKey[:], p.PublicKey[:]) > 0 {
			continue
		}

		endpoint := p.Endpoint
		if endpoint == nil {
			endpoint = net.UDPAddrFromAddrPort(state.endpoint)
		}

		retries = append(retries, wgtypes.PeerConfig{PublicKey: p.PublicKey, Remove: true},
			wgtypes.PeerConfig{
				PublicKey:                   p.PublicKey,
				Endpoint:                    endpoint,
				PersistentKeepaliveInterval: &keepalive,
				ReplaceAllowedIPs:           true,
				AllowedIPs:                  p.AllowedIPs,
			})
	}

	return retries, pending
}
