package proxy

import (
	"cmp"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// sanitize rewrites r so that rules, middlewares and the task all read it alike, and records what it found in x. It
// reports whether the request is acceptable.
func (x *exchange) sanitize(r *http.Request, trusted []netip.Prefix) bool {
	if r.Method == http.MethodConnect || !httpguts.ValidHostHeader(r.Host) || !cleanPath(r.URL) {
		return false
	}

	authority := url.URL{Host: r.Host}
	x.url = *r.URL
	x.request = httproute.Request{
		Host:   strings.TrimSuffix(strings.ToLower(authority.Hostname()), "."),
		Path:   collapsePath(r.URL.Path),
		Method: r.Method,
		Header: r.Header,
	}

	dropConnectionHeaders(r.Header)
	x.setForwarded(r, authority.Port(), trusted)
	return httproute.IsHost(x.request.Host) // a task may read a.org:x as a.org
}

var (
	keepEncodedSlashes = strings.NewReplacer("%2F", "%252F", "%2f", "%252f")
	pathParameters     = regexp.MustCompile(`;[^/]*`)
)

// otherReadings returns the paths that a task may take u's for. Some servers do not decode %2F, some drop parameters
// such as ;v=1, and some treat a backslash as a slash.
func otherReadings(u *url.URL) []string {
	if !strings.ContainsAny(u.RawPath, "%;") {
		return nil
	}

	var paths []string
	strict, _ := url.PathUnescape(keepEncodedSlashes.Replace(u.RawPath)) // setPath has checked it
	for _, p := range []string{strict, u.Path, strings.ReplaceAll(u.Path, `\`, "/")} {
		paths = append(paths, p, collapsePath(p), collapsePath(pathParameters.ReplaceAllString(p, "")))
	}

	return slices.Compact(paths)
}

// cleanPath resolves dot segments and repeated slashes. It reports false if encoded dot segments remain.
func cleanPath(u *url.URL) bool {
	escaped := cmp.Or(u.EscapedPath(), "/")
	return u.Opaque == "" && escaped[0] == '/' && setPath(u, collapsePath(escaped))
}

// collapsePath works like [path.Clean], but keeps a final slash.
func collapsePath(p string) string {
	if !strings.Contains(p, "//") && !strings.Contains(p, "/.") {
		return p
	}

	clean := path.Clean(p)
	if strings.HasSuffix(p, "/") && clean != "/" {
		clean += "/"
	}

	return clean
}

// setPath sets u's path from its escaped form. It reports false if a task could resolve it to another directory,
// which another route may protect.
func setPath(u *url.URL, escaped string) bool {
	decoded, err := url.PathUnescape(escaped)
	if err != nil {
		return false
	}

	for segment := range strings.FieldsFuncSeq(decoded, func(r rune) bool { return r == '/' || r == '\\' }) {
		if name, _, _ := strings.Cut(segment, ";"); name == "." || name == ".." {
			return false
		}
	}

	u.Path, u.RawPath = decoded, escaped
	return true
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

	isTrusted := httproute.InSubnets(trusted, peer)
	for name := range h {
		plain := normalizeHeaderName(name)
		isClaim := strings.HasPrefix(plain, "X-Forwarded-") || plain == "X-Real-Ip"
		if isClaim && (!isTrusted || plain != name) {
			delete(h, name)
		}
	}

	x.secure = r.TLS != nil || strings.EqualFold(h.Get("X-Forwarded-Proto"), "https")
	x.request.Client = findClient(peer, h["X-Forwarded-For"], trusted)

	client := x.request.Client.String()
	h["X-Real-Ip"] = []string{client}
	h["X-Forwarded-For"] = []string{strings.Join(append(h["X-Forwarded-For"], peer.String()), ", ")}
	h["X-Forwarded-Proto"] = []string{x.scheme()}
	h["X-Forwarded-Host"] = []string{cmp.Or(h.Get("X-Forwarded-Host"), r.Host)}
	h["X-Forwarded-Port"] = []string{cmp.Or(h.Get("X-Forwarded-Port"), port, defaultPort(x.scheme()))}

	if x.request.Client.Is6() {
		client = `"[` + client + `]"`
	}
	h["Forwarded"] = []string{"for=" + client + `;host="` + r.Host + `";proto=` + x.scheme()}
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
	for _, hop := range slices.Backward(strings.Split(strings.Join(forwardedFor, ","), ",")) {
		if !httproute.InSubnets(trusted, client) {
			break
		}

		hop = strings.TrimSpace(hop)
		addr, _ := netip.ParseAddr(hop)
		withPort, _ := netip.ParseAddrPort(hop)
		client = cmp.Or(addr, withPort.Addr(), netip.IPv4Unspecified()).Unmap().WithZone("")
	}

	return client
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
