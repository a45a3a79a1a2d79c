package proxy

import (
	"cmp"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/klauspost/compress/gzhttp"

	"shoal.dev/shoal/internal/cluster/httproute"
)

func escapePath(path string) string { return (&url.URL{Path: path}).EscapedPath() }

// serveAtPath passes r to next with another escaped path.
func serveAtPath(next http.Handler, w http.ResponseWriter, r *http.Request, path string) {
	if !setPath(r.URL, path) {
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
	return func(w http.ResponseWriter, r *http.Request) {
		i := slices.IndexFunc(spec.Prefixes, func(prefix string) bool { return strings.HasPrefix(r.URL.Path, prefix) })
		if i < 0 {
			next.ServeHTTP(w, r)
			return
		}

		// The client may have escaped any byte of the prefix.
		rest := r.URL.EscapedPath()
		for range len(spec.Prefixes[i]) {
			if rest[0] == '%' {
				rest = rest[2:]
			}
			rest = rest[1:]
		}

		// Stripping /api from /apiadmin would reach /admin without passing a route for /api/admin.
		if rest != "" && rest[0] != '/' && !strings.HasSuffix(spec.Prefixes[i], "/") {
			respond(w, http.StatusNotFound)
			return
		}

		r.Header.Add("X-Forwarded-Prefix", spec.Prefixes[i])
		serveAtPath(next, w, r, "/"+strings.TrimPrefix(rest, "/"))
	}
}

// redirect responds with a redirect that preserves the request's method.
func redirect(w http.ResponseWriter, r *http.Request, location string, permanent bool) {
	status := http.StatusTemporaryRedirect
	switch get := r.Method == http.MethodGet; {
	case permanent && get:
		status = http.StatusMovedPermanently
	case permanent:
		status = http.StatusPermanentRedirect
	case get:
		status = http.StatusFound
	}

	w.Header().Set("Location", location)
	respond(w, status)
}

func redirectScheme(spec *httproute.RedirectScheme, next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if x := exchangeOf(r); x.scheme() != spec.Scheme {
			redirect(w, r, x.urlWithScheme(spec.Scheme, spec.Port), spec.Permanent)
			return
		}
		next.ServeHTTP(w, r)
	}
}

func redirectRegex(spec *httproute.RedirectRegex, next http.Handler) (http.HandlerFunc, error) {
	re, err := regexp.Compile(spec.Regex)
	if err != nil {
		return nil, err
	}

	return func(w http.ResponseWriter, r *http.Request) {
		from := exchangeOf(r).scheme() + "://" + r.Host + r.URL.RequestURI()
		if to := re.ReplaceAllString(from, spec.Replacement); to != from {
			redirect(w, r, to, spec.Permanent)
			return
		}
		next.ServeHTTP(w, r)
	}, nil
}

func allowClients(spec *httproute.IPAllowList, next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !httproute.InSubnets(spec.SourceRange, exchangeOf(r).request.Client) {
			respond(w, http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	}
}

func compress(spec *httproute.Compress, next http.Handler) (http.HandlerFunc, error) {
	excluded := append([]string{"text/event-stream", "application/grpc"}, spec.ExcludedContentTypes...)
	compressible := func(contentType string) bool {
		matches := func(e string) bool { return strings.HasPrefix(strings.ToLower(contentType), strings.ToLower(e)) }
		return gzhttp.DefaultContentTypeFilter(contentType) && !slices.ContainsFunc(excluded, matches)
	}

	wrap, err := gzhttp.NewWrapper(
		gzhttp.MinSize(cmp.Or(spec.MinResponseBodyBytes, gzhttp.DefaultMinSize)),
		gzhttp.ContentTypeFilter(compressible),
		gzhttp.SetContentType(false),
	)
	if err != nil {
		return nil, err
	}

	compressed := wrap(next)
	return func(w http.ResponseWriter, r *http.Request) {
		// The compressor holds back the headers until the body starts, which a stream's client may not wait for.
		isStream := r.Header["Upgrade"] != nil || r.Header.Get("Accept") == "text/event-stream" ||
			strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc")
		if isStream {
			next.ServeHTTP(w, r)
			return
		}
		compressed(w, r)
	}, nil
}
