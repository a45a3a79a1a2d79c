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

// RetryHandshakes restarts the handshakes that have not completed since a session was reset. When two peers initiate
// at the same moment, each responds to the other and discards its own attempt, so both fail, and WireGuard retries
// only after five seconds.
//
// Call it a few round trips after a change, and again while it reports pending handshakes. It must run in the
// interface's namespace.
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
		return false, fmt.Errorf("retry handshakes on %s: %w", l.Name, err)
	}

	return pending, nil
}

// handshakeRetries returns the configuration that restarts pending handshakes, and whether any are pending. Only the
// side behind NAT retries, or else the one with the smaller key: two would collide again. WireGuard initiates at once
// only with a new peer, so each peer is removed and added back.
func handshakeRetries(
	have *wgtypes.Device,
	known map[wgtypes.Key]peerState,
	now time.Time,
) (retries []wgtypes.PeerConfig, pending bool) {
	keepalive := keepaliveInterval
	for _, p := range have.Peers {
		state, ok := known[p.PublicKey]
		recentlyReset := ok && !state.resetAt.IsZero() && now.Sub(state.resetAt) <= rekeyTimeout
		if !recentlyReset || p.LastHandshakeTime.After(state.resetAt) {
			continue
		}

		pending = true
		hasLargerKey := bytes.Compare(have.PublicKey[:], p.PublicKey[:]) > 0
		if !state.endpoint.IsValid() || hasLargerKey && !state.cannotCall {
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
