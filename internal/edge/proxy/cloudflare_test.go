package proxy

import (
	"net/netip"
	"testing"
)

var loopbackSubnet = []netip.Prefix{netip.PrefixFrom(loopback, 32)}

func TestCloudflareNamesOnlyItsOwnClient(t *testing.T) {
	e := startEdge(t, echo)
	e.config.Cloudflare = append(loopbackSubnet, netip.MustParsePrefix("198.51.100.0/24"))
	e.config.TrustedProxies = append(loopbackSubnet, netip.MustParsePrefix("10.0.0.0/8"))
	e.apply()

	const claims = "\nX-Forwarded-Host: passed.test\nX-Forwarded-Prefix: /passed\nX-Real-Ip: 203.0.113.1"
	e.expect("GET /\nX-Forwarded-For: 203.0.113.1, 192.0.2.7\nX-Forwarded-Proto: https"+claims,
		"X-Real-Ip: 192.0.2.7\n", "X-Forwarded-For: 192.0.2.7, 127.0.0.1\n", "X-Forwarded-Proto: https\n",
		"X-Forwarded-Host: a.test\n", "!passed", "!203.0.113.1")
	e.expect("GET /\nX-Forwarded-For: 203.0.113.1\nX-Forwarded-For: 2001:db8::7", "X-Real-Ip: 2001:db8::7\n")
	e.expect("GET /", "X-Real-Ip: 127.0.0.1\n", "X-Forwarded-For: 127.0.0.1\n", "X-Forwarded-Proto: http\n")
	e.expect("GET /\nX-Forwarded-For: nonsense", "X-Real-Ip: 0.0.0.0\n")

	// A Worker has an address of Cloudflare, and chooses its own headers.
	e.expect("GET /\nX-Forwarded-For: 203.0.113.1, 198.51.100.9", "X-Real-Ip: 198.51.100.9\n")

	got := e.sendRaw("PROXY TCP4 203.0.113.1 127.0.0.1 1 80\nGET / HTTP/1.1\nHost: a.test\nConnection: close\n\n")
	checkText(t, "the PROXY protocol", got, "400 Bad Request")
}

func TestCloudflareBehindATrustedBalancer(t *testing.T) {
	e := startEdge(t, echo)
	e.config.Cloudflare = []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}
	const request = "GET /\nX-Forwarded-For: 203.0.113.1, 192.0.2.7, 198.51.100.9\nX-Forwarded-Host: passed.test"

	e.apply()
	e.expect(request, "X-Real-Ip: 127.0.0.1\n", "!passed")

	e.config.TrustedProxies = loopbackSubnet
	e.apply()
	e.expect(request, "X-Real-Ip: 192.0.2.7\n", "X-Forwarded-For: 192.0.2.7, 198.51.100.9, 127.0.0.1\n", "!passed")
	e.expect("GET /\nX-Forwarded-For: 198.51.100.9, 192.0.2.7", "X-Real-Ip: 192.0.2.7\n")

	got := e.sendRaw("PROXY TCP4 198.51.100.9 127.0.0.1 1 80\n" +
		"GET / HTTP/1.1\nHost: a.test\nConnection: close\nX-Forwarded-For: 203.0.113.1, 192.0.2.7\n\n")
	checkText(t, "the PROXY protocol", got, "X-Real-Ip: 192.0.2.7\n")
}
