package proxy

import (
	"net/http"
	"net/netip"
	"strings"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// vouchedByCloudflare reports whether a request came from Cloudflare, directly or through trusted proxies. If so, it
// returns the hops of X-Forwarded-For from the one that Cloudflare added. Those before it are the client's own words.
func vouchedByCloudflare(peer netip.Addr, forwardedFor []string, c *httproute.Config) (vouched []string, ok bool) {
	if len(c.Cloudflare) == 0 {
		return nil, false
	}

	var hops []string
	if len(forwardedFor) > 0 {
		hops = splitHops(forwardedFor)
	}

	sender := peer // of the hops up to last
	for last := len(hops) - 1; ; last-- {
		if httproute.InSubnets(c.Cloudflare, sender) {
			return hops[max(last, 0):], true
		}
		if last < 0 || !httproute.InSubnets(c.TrustedProxies, sender) {
			return nil, false
		}
		sender = parseHop(hops[last])
	}
}

// keepOnlyVouched removes the forwarding headers that Cloudflare passes on from its clients, and returns the client.
func keepOnlyVouched(h http.Header, peer netip.Addr, hops []string) netip.Addr {
	proto := h["X-Forwarded-Proto"] // Cloudflare overwrites it
	dropClaims(h, false)
	if len(proto) > 0 {
		h["X-Forwarded-Proto"] = proto
	}
	if len(hops) == 0 {
		return peer
	}

	h["X-Forwarded-For"] = []string{strings.TrimSpace(strings.Join(hops, ","))}
	if client := parseHop(hops[0]); client.IsValid() {
		return client
	}
	return netip.IPv4Unspecified()
}
