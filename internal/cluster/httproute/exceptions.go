package httproute

import (
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
)

// This file has the two exceptions to a sign-in. Both are sorted lists with commas between their items, so that an
// [Access] stays comparable. See docs/internals/design/authentication.md.

// maxListBytes bounds each list, since every route of the service has a copy.
const maxListBytes = 2048

// OpenPaths lists the paths that need no sign-in. Each includes all paths below it.
type OpenPaths string

// ParseOpenPaths reads paths that are separated by commas. With an error it returns none.
func ParseOpenPaths(text string) (OpenPaths, error) {
	list, err := parseList(text, func(path string) (string, error) {
		switch {
		case path == "/":
			return "", fmt.Errorf("%q would open the whole site", path)
		case !isPlainPath(path):
			return "", fmt.Errorf("%.80q is not a path such as /hooks/github, which includes all paths below it", path)
		}
		return path, nil
	})
	return OpenPaths(list), err
}

// List returns the paths.
func (o OpenPaths) List() []string { return splitList(string(o)) }

// Covers reports whether a request's path is open. It must be the path as the client has sent it, with its escapes
// and dot segments. A path that some server could read as another one is closed.
func (o OpenPaths) Covers(path string) bool {
	if o == "" || !isPlainPath(path) {
		return false
	}

	for open := range strings.SplitSeq(string(o), ",") {
		rest, hasPrefix := strings.CutPrefix(path, open)
		endsSegment := rest == "" || rest[0] == '/' || strings.HasSuffix(open, "/")
		if hasPrefix && endsSegment {
			return true
		}
	}
	return false
}

// Includes reports whether o opens every path that other does.
func (o OpenPaths) Includes(other OpenPaths) bool {
	return !slices.ContainsFunc(other.List(), func(path string) bool { return !o.Covers(path) })
}

// Intersect returns the paths that both lists open.
func (o OpenPaths) Intersect(other OpenPaths) OpenPaths {
	isClosed := func(path string) bool { return !o.Covers(path) || !other.Covers(path) }
	return OpenPaths(joinList(slices.DeleteFunc(append(o.List(), other.List()...), isClosed)))
}

// isPlainPath reports whether all servers read a path alike. It admits only characters without a special meaning,
// because servers differ in how often they decode escapes, and in what they make of backslashes and semicolons.
func isPlainPath(path string) bool {
	isSpecial := func(r rune) bool {
		isAlphanumeric := ('a' <= r && r <= 'z') || ('A' <= r && r <= 'Z') || ('0' <= r && r <= '9')
		return !isAlphanumeric && !strings.ContainsRune("/-._~:@=+,", r)
	}

	// Two dots count within a segment too: with an alias for /img, nginx reads /img../x as /x.
	hasDots := strings.Contains(path, "..") || strings.Contains(path, "/./") || strings.HasSuffix(path, "/.")
	return strings.HasPrefix(path, "/") && !strings.ContainsFunc(path, isSpecial) &&
		!hasDots && !strings.Contains(path, "//")
}

// Origins lists web origins as browsers send them, such as https://app.example.org.
type Origins string

// ParseOrigins reads origins that are separated by commas. With an error it returns none.
func ParseOrigins(text string) (Origins, error) {
	list, err := parseList(text, parseOrigin)
	return Origins(list), err
}

func parseOrigin(text string) (string, error) {
	invalid := fmt.Errorf("%.80q is not an origin such as https://app.example.org", text)
	u, err := url.Parse(text)
	if err != nil || u.Scheme == "" || u.User != nil || strings.Trim(u.Path, "/")+u.RawQuery+u.Fragment != "" {
		return "", invalid
	}

	host, err := ParseHost(u.Hostname())
	if err != nil || host == "" {
		return "", invalid
	}

	// Browsers leave out the scheme's default port.
	port := u.Port()
	if (u.Scheme == "https" && port == "443") || (u.Scheme == "http" && port == "80") {
		port = ""
	}
	return u.Scheme + "://" + strings.TrimSuffix(net.JoinHostPort(host, port), ":"), nil
}

// List returns the origins.
func (o Origins) List() []string { return splitList(string(o)) }

// Has reports whether the value of an Origin header is in the list.
func (o Origins) Has(origin string) bool { return slices.Contains(o.List(), origin) }

// Includes reports whether o has every origin of other.
func (o Origins) Includes(other Origins) bool { return o.Intersect(other) == other }

// Intersect returns the origins that are in both lists.
func (o Origins) Intersect(other Origins) Origins {
	return Origins(joinList(slices.DeleteFunc(other.List(), func(origin string) bool { return !o.Has(origin) })))
}

// parseList returns the stored form of a label's list. It skips empty items, such as that of an unset variable.
func parseList(text string, parseItem func(string) (string, error)) (string, error) {
	if len(text) > maxListBytes {
		return "", fmt.Errorf("the list is longer than %d bytes", maxListBytes)
	}

	var items []string
	for _, written := range splitList(text) {
		written = strings.TrimSpace(written)
		if written == "" {
			continue
		}

		item, err := parseItem(written)
		if err != nil {
			return "", err
		}
		items = append(items, item)
	}
	return joinList(items), nil
}

func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

func joinList(items []string) string {
	slices.Sort(items)
	return strings.Join(slices.Compact(items), ",")
}

// RewritesPath reports whether the task may get another path than the client has sent.
func (r *Route) RewritesPath() bool {
	return slices.ContainsFunc(r.Middlewares, func(m Middleware) bool {
		return m.AddPrefix != nil || m.StripPrefix != nil || m.ReplacePathRegex != nil
	})
}
