package proxy

import (
	"cmp"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// sanitize rewrites r so that rules, middlewares and the task all read it alike, and records what it found in x. It
// reports whether the request is acceptable.
func (x *exchange) sanitize(r *http.Request, trusted []netip.Prefix) bool {
	if !isForwardable(r) || !httpguts.ValidHostHeader(r.Host) || !cleanPath(r.URL) {
		return false
	}

	authority := url.URL{Host: r.Host}
	x.url = *r.URL
	x.request = httproute.Request{
		Host:   strings.TrimSuffix(strings.ToLower(authority.Hostname()), "."),
		Path:   collapsePath(r.URL.Path),
		Query:  r.URL.RawQuery,
		Method: r.Method,
		Header: r.Header,
	}

	dropConnectionHeaders(r.Header)
	x.setForwarded(r, authority.Port(), trusted)
	return httproute.IsHost(x.request.Host) // a task may read a.org:x as a.org
}

// isForwardable reports whether r can be sent to a task. The servers let in some requests that the transports refuse,
// and the 502 for such a one would count against the service.
func isForwardable(r *http.Request) bool {
	isToken := httpguts.ValidHeaderFieldName
	for name := range r.Trailer {
		if !isToken(name) {
			return false
		}
	}
	return isToken(r.Method) && r.Method != http.MethodConnect && isPrintable(firstValue(r.Header, "Upgrade"))
}

// isPrintable reports whether s has only printable ASCII.
func isPrintable(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' })
}

// dropConnectionHeaders removes the headers that Connection names. Doing so before the middlewares keeps a client from
// removing what they add. It also declines an upgrade to HTTP/2, whose further requests would bypass all rules.
func dropConnectionHeaders(h http.Header) {
	values := h["Connection"]
	delete(h, "Connection")
	for _, value := range values {
		for name := range strings.SplitSeq(value, ",") {
			name = http.CanonicalHeaderKey(strings.TrimSpace(name))
			if strings.HasPrefix(name, "X-Forwarded-") {
				continue // or a client could pass for the trusted proxy that set it
			}

			if name == "Upgrade" && !httpguts.HeaderValuesContainsToken(h["Upgrade"], "h2c") {
				h.Set("Connection", "Upgrade")
			} else if name != "Te" { // ReverseProxy passes on only "trailers"
				h.Del(name)
			}
		}
	}
}

// setForwarded determines the client and its scheme, and sets the headers that pass them on.
func (x *exchange) setForwarded(r *http.Request, port string, trusted []netip.Prefix) {
	remote, _ := netip.ParseAddrPort(r.RemoteAddr) // the zero address is in no subnet
	peer := remote.Addr().Unmap().WithZone("")
	h := r.Header

	if hops, ok := vouchedByCloudflare(peer, h["X-Forwarded-For"], x.table.config); ok {
		x.request.Client = keepOnlyVouched(h, peer, hops)
	} else {
		dropClaims(h, httproute.InSubnets(trusted, peer))
		x.request.Client = findClient(peer, h["X-Forwarded-For"], trusted)
	}

	x.secure = r.TLS != nil || isSecureProto(firstValue(h, "X-Forwarded-Proto"))
	x.forwardedFor = h["X-Forwarded-For"]

	hops := peer.String()
	client := hops
	if x.request.Client != peer {
		client = x.request.Client.String()
	}
	if len(x.forwardedFor) > 0 {
		hops = strings.Join(x.forwardedFor, ", ") + ", " + hops
	}

	// One array holds all values, in slices without room, so that appending to one cannot change the next.
	values := make([]string, 0, 6)
	set := func(name, value string) {
		values = append(values, value)
		h[name] = slices.Clip(values[len(values)-1:])
	}
	set("X-Real-Ip", client)
	set("X-Forwarded-For", hops)
	set("X-Forwarded-Proto", x.scheme())
	set("X-Forwarded-Host", cmp.Or(firstValue(h, "X-Forwarded-Host"), r.Host))
	set("X-Forwarded-Port", cmp.Or(firstValue(h, "X-Forwarded-Port"), port, defaultPort(x.scheme())))

	if x.request.Client.Is6() {
		client = `"[` + client + `]"`
	}
	set("Forwarded", "for="+client+`;host="`+r.Host+`";proto=`+x.scheme())
}

// firstValue is like [http.Header.Get], for a name that is canonical already.
func firstValue(h http.Header, name string) string {
	if values := h[name]; len(values) > 0 {
		return values[0]
	}
	return ""
}

// dropClaims removes the headers by which a proxy describes the client. Of a trusted proxy, it removes only those in
// another spelling, which the proxy would have passed on from its client.
func dropClaims(h http.Header, isTrusted bool) {
	for name := range h {
		plain := normalizeHeaderName(name)
		isClaim := strings.HasPrefix(plain, "X-Forwarded-") || plain == "X-Real-Ip"
		if isClaim && (!isTrusted || plain != name) {
			delete(h, name)
		}
	}
}

// isSecureProto reports whether the first proxy in an X-Forwarded-Proto had a connection with TLS.
func isSecureProto(list string) bool {
	first, _, _ := strings.Cut(list, ",")
	first = strings.TrimSpace(first)
	return strings.EqualFold(first, "https") || strings.EqualFold(first, "wss")
}

// normalizeHeaderName returns a canonical header name as CGI-style servers see it, which confuse _ and . with -.
func normalizeHeaderName(name string) string {
	if !strings.ContainsAny(name, "_.") {
		return name
	}
	return http.CanonicalHeaderKey(strings.ReplaceAll(strings.ReplaceAll(name, "_", "-"), ".", "-"))
}

// replaceHeader sets or, without values, removes a request header in every spelling that a client may have sent.
func replaceHeader(h http.Header, name string, values ...string) {
	name = http.CanonicalHeaderKey(name)
	for other := range h {
		if normalizeHeaderName(other) == normalizeHeaderName(name) {
			delete(h, other)
		}
	}

	if len(values) > 0 {
		h[name] = values
	}
}

// findClient follows X-Forwarded-For backward from peer to the first address that is not a trusted proxy.
func findClient(peer netip.Addr, forwardedFor []string, trusted []netip.Prefix) netip.Addr {
	if len(forwardedFor) == 0 {
		return peer
	}

	client := peer
	for _, hop := range slices.Backward(splitHops(forwardedFor)) {
		if !httproute.InSubnets(trusted, client) {
			break
		}

		client = cmp.Or(parseHop(hop), netip.IPv4Unspecified())
	}

	return client
}

func splitHops(forwardedFor []string) []string {
	return strings.Split(strings.Join(forwardedFor, ","), ",")
}

// parseHop returns the address in an element of X-Forwarded-For, or the zero address.
func parseHop(hop string) netip.Addr {
	hop = strings.TrimSpace(hop)
	addr, _ := netip.ParseAddr(hop)
	withPort, _ := netip.ParseAddrPort(hop)
	return cmp.Or(addr, withPort.Addr()).Unmap().WithZone("")
}

// clientBy returns the client as an optional strategy finds it, or the zero address if that finds none.
func (x *exchange) clientBy(s *httproute.IPStrategy) netip.Addr {
	if s == nil {
		return x.request.Client
	}

	client := x.request.Client
	if s.Depth > 0 || len(s.ExcludedIPs) > 0 {
		client = pickHop(s, splitHops(x.forwardedFor))
	}
	if s.IPv6Subnet > 0 && client.Is6() {
		return netip.PrefixFrom(client, s.IPv6Subnet).Masked().Addr()
	}

	return client
}

func pickHop(s *httproute.IPStrategy, hops []string) netip.Addr {
	for i, hop := range slices.Backward(hops) {
		addr := parseHop(hop)
		if len(hops)-i == s.Depth || s.Depth == 0 && !httproute.InSubnets(s.ExcludedIPs, addr) {
			return addr
		}
	}
	return netip.Addr{}
}

func (x *exchange) scheme() string {
	if x.secure {
		return "https"
	}
	return "http"
}

func defaultPort(scheme string) string {
	if scheme == "https" {
		return "443"
	}
	return "80"
}

// urlWithScheme returns the requested URL with another scheme and port. Port 0 means the scheme's default.
func (x *exchange) urlWithScheme(scheme string, port uint16) string {
	host := x.request.Host
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	if text := strconv.Itoa(int(port)); port != 0 && text != defaultPort(scheme) {
		host += ":" + text
	}

	return scheme + "://" + host + x.url.RequestURI()
}
