package proxy

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// Routing reads a path decoded, and without dot segments or empty ones. A task gets it with its escapes as sent and,
// on a route with RawPath, its empty segments. Since servers differ in how they read that, no rule, login or rewrite
// may depend on the difference: such a request is refused.

// sentPath returns u's path with the client's escapes. [url.URL.EscapedPath] would forget them all for one byte that
// needs an escape itself.
func sentPath(u *url.URL) string {
	if u.RawPath == "" {
		return cmp.Or(u.EscapedPath(), "/")
	}
	return escapeForbidden(u.RawPath)
}

// escapeForbidden escapes the bytes that a URL's path must not contain, and keeps the escapes that it has.
func escapeForbidden(p string) string {
	forbidden := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune("\"#<>?\\^`{|}", r) }
	if !strings.ContainsFunc(p, forbidden) {
		return p
	}

	var out []byte
	for _, c := range []byte(p) {
		if forbidden(rune(c)) {
			out = fmt.Appendf(out, "%%%02X", c)
		} else {
			out = append(out, c)
		}
	}
	return string(out)
}

func escapePath(p string) string { return (&url.URL{Path: p}).EscapedPath() }

var percentEscape = regexp.MustCompile(`%[[:xdigit:]]{2}`)

// normalizeEscapes decodes the bytes that never need an escape, and writes the other escapes in upper case. That keeps
// the meaning of a URI; see RFC 3986, 6.2.2.
func normalizeEscapes(uri string) string {
	return percentEscape.ReplaceAllStringFunc(uri, func(escape string) string {
		decoded, _ := url.PathUnescape(escape) // the pattern matches only valid ones
		if url.QueryEscape(decoded) == decoded {
			return decoded
		}
		return strings.ToUpper(escape)
	})
}

// cleanPath resolves dot segments and repeated slashes. It reports false if encoded dot segments remain.
func cleanPath(u *url.URL) bool {
	escaped := sentPath(u)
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

// resolveDots is like [collapsePath], but keeps the empty segments that no dot segment removes.
func resolveDots(p string) string {
	var kept []string
	dropEmpty := func() {
		for len(kept) > 0 && kept[len(kept)-1] == "" {
			kept = kept[:len(kept)-1]
		}
	}

	for segment := range strings.SplitSeq(p[1:], "/") {
		switch segment {
		case ".":
		case "..":
			dropEmpty()
			kept = kept[:max(len(kept)-1, 0)]
		default:
			kept = append(kept, segment)
		}
	}
	if !strings.HasSuffix(p, "/") {
		dropEmpty()
	}

	return "/" + strings.Join(kept, "/")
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

// restoreEmptySegments gives u the empty segments of the path that was sent, if the route has RawPath. It reports
// false if they would lead from or to such a route.
func (x *exchange) restoreEmptySegments(u *url.URL, sent string) bool {
	if !strings.Contains(sent, "//") {
		return true
	}

	raw := *u
	if !setPath(&raw, resolveDots(sent)) {
		return false
	}

	other := x.routeFor(raw.Path, x.request.Query)
	if other != x.route {
		return !other.hasRawPath() && !x.route.hasRawPath()
	}

	if x.route.hasRawPath() {
		*u, x.url = raw, raw
	}
	return true
}

func (r *route) hasRawPath() bool { return r != nil && r.spec.RawPath }

// routeFor returns the route that the request would take with another decoded path and query, or nil.
func (x *exchange) routeFor(p, query string) *route {
	other := x.request
	other.Path, other.Query = p, query
	return x.table.choose(x, &other)
}

// isAmbiguous reports whether a task may take u for a request of another route.
func (x *exchange) isAmbiguous(u *url.URL) bool {
	query := x.request.Query
	if strings.Contains(query, ";") && x.routeFor(x.request.Path, strings.ReplaceAll(query, ";", "&")) != x.route {
		return true
	}
	return x.leaveRoute(otherReadings(u)...) || x.hostHidesRoute("", u.RawPath)
}

// leaveRoute reports whether one of the decoded paths belongs to another route.
func (x *exchange) leaveRoute(paths ...string) bool {
	return slices.ContainsFunc(paths, func(p string) bool { return x.routeFor(p, x.request.Query) != x.route })
}

// hostHidesRoute reports whether a task that reads //a/b as the path /b of a host would get to another route's path,
// which is below stripped. Both arguments are escaped.
func (x *exchange) hostHidesRoute(stripped, passed string) bool {
	if !strings.HasPrefix(passed, "//") {
		return false
	}

	_, rest, _ := strings.Cut(strings.TrimLeft(passed, "/"), "/")
	var u url.URL
	return !setPath(&u, collapsePath(stripped+"/"+rest)) || x.leaveRoute(append(otherReadings(&u), u.Path)...)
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

// serveAtPath passes r to next with another escaped path.
func serveAtPath(next http.Handler, w http.ResponseWriter, r *http.Request, escaped string) {
	if !setPath(r.URL, escaped) {
		respond(w, http.StatusBadRequest)
		return
	}
	next.ServeHTTP(w, r)
}

func addPrefix(spec *httproute.AddPrefix, next http.Handler) http.HandlerFunc {
	prefix := escapePath(strings.TrimSuffix(spec.Prefix, "/"))
	return func(w http.ResponseWriter, r *http.Request) { serveAtPath(next, w, r, prefix+r.URL.EscapedPath()) }
}

func stripPrefix(spec *httproute.StripPrefix, next http.Handler) http.HandlerFunc {
	findPrefix := func(p string) int {
		return slices.IndexFunc(spec.Prefixes, func(prefix string) bool { return strings.HasPrefix(p, prefix) })
	}

	return func(w http.ResponseWriter, r *http.Request) {
		x, i := exchangeOf(r), findPrefix(r.URL.Path)
		if x.route.hasRawPath() && findPrefix(collapsePath(r.URL.Path)) != i {
			respond(w, http.StatusBadRequest)
			return
		}
		if i < 0 {
			next.ServeHTTP(w, r)
			return
		}

		// The client may have escaped any byte of the prefix.
		prefix, rest := spec.Prefixes[i], r.URL.EscapedPath()
		for range len(prefix) {
			if rest[0] == '%' {
				rest = rest[2:]
			}
			rest = rest[1:]
		}

		// Stripping /api from /apiadmin would reach /admin without passing a route for /api/admin.
		if rest != "" && rest[0] != '/' && !strings.HasSuffix(prefix, "/") {
			respond(w, http.StatusNotFound)
			return
		}

		// So might /api//x/admin, as //x/admin.
		rest = "/" + strings.TrimPrefix(rest, "/")
		if x.hostHidesRoute(escapePath(prefix), rest) {
			respond(w, http.StatusBadRequest)
			return
		}

		r.Header.Add("X-Forwarded-Prefix", prefix)
		serveAtPath(next, w, r, rest)
	}
}

func replacePath(spec *httproute.ReplacePathRegex, next http.Handler) (http.HandlerFunc, error) {
	re, err := regexp.Compile(spec.Regex)
	if err != nil {
		return nil, err
	}

	rewrite := func(p string) string {
		return "/" + strings.TrimLeft(escapeForbidden(re.ReplaceAllString(p, spec.Replacement)), "/")
	}

	return func(w http.ResponseWriter, r *http.Request) {
		sent := r.URL.EscapedPath()
		replaceHeader(r.Header, "X-Replaced-Path")

		// A pattern for /admin/ must not be avoided by /%61dmin/ or //admin/.
		plain := plainPath(sent)
		if plain != sent && re.MatchString(plain) && plainPath(rewrite(plain)) != plainPath(rewrite(sent)) {
			respond(w, http.StatusBadRequest)
			return
		}
		if !re.MatchString(sent) {
			next.ServeHTTP(w, r)
			return
		}

		r.Header.Set("X-Replaced-Path", sent)
		serveAtPath(next, w, r, rewrite(sent))
	}, nil
}

// plainPath returns an escaped path without empty segments and needless escapes.
func plainPath(escaped string) string {
	decoded, _ := url.PathUnescape(escaped) // setPath refuses what fails here
	return escapePath(collapsePath(decoded))
}
