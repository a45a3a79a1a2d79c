package proxy

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/cluster/httproute"
)

func setHeaders(spec *httproute.Headers, next http.Handler) http.Handler {
	if spec.SSLRedirect {
		next = redirectScheme(&httproute.RedirectScheme{Scheme: "https", Permanent: true}, next)
	}

	hasCORS := len(spec.AccessControlAllowOriginList) > 0 || len(spec.AccessControlAllowMethods) > 0 ||
		len(spec.AccessControlAllowHeaders) > 0

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x, origin := exchangeOf(r), r.Header.Get("Origin")
		x.editors = append(x.editors, func(h http.Header) {
			setSecurityHeaders(h, spec, x.secure)
			setCORSHeaders(h, spec, origin)
			for name, value := range spec.CustomResponseHeaders {
				h[http.CanonicalHeaderKey(name)] = nil
				setNonEmpty(h, name, value)
			}
		})

		if hasCORS && isPreflight(r) && origin != "" {
			setNonEmpty(w.Header(), "Access-Control-Allow-Methods", spec.AccessControlAllowMethods...)
			setNonEmpty(w.Header(), "Access-Control-Allow-Headers", spec.AccessControlAllowHeaders...)
			w.Header().Set("Access-Control-Max-Age", strconv.Itoa(spec.AccessControlMaxAge))
			w.WriteHeader(http.StatusOK)
			return
		}

		for name, value := range spec.CustomRequestHeaders {
			switch {
			case strings.EqualFold(name, "Host"):
				r.Host = value
			case value == "":
				replaceHeader(r.Header, name)
			default:
				replaceHeader(r.Header, name, value)
			}
		}

		next.ServeHTTP(w, r)
	})
}

func setNonEmpty(h http.Header, name string, values ...string) {
	if value := strings.Join(values, ","); value != "" {
		h.Set(name, strings.ReplaceAll(value, "\n", " ")) // a long policy may span lines in a Compose file
	}
}

func setSecurityHeaders(h http.Header, spec *httproute.Headers, secure bool) {
	if spec.STSSeconds > 0 && (secure || spec.ForceSTSHeader) {
		value := "max-age=" + strconv.Itoa(spec.STSSeconds)
		if spec.STSIncludeSubdomains {
			value += "; includeSubDomains"
		}
		if spec.STSPreload {
			value += "; preload"
		}
		h.Set("Strict-Transport-Security", value)
	}

	if spec.FrameDeny {
		h.Set("X-Frame-Options", "DENY")
	}
	if spec.ContentTypeNosniff {
		h.Set("X-Content-Type-Options", "nosniff")
	}
	if spec.BrowserXSSFilter {
		h.Set("X-Xss-Protection", "1; mode=block")
	}

	setNonEmpty(h, "X-Frame-Options", spec.CustomFrameOptionsValue)
	setNonEmpty(h, "Content-Security-Policy", spec.ContentSecurityPolicy)
	setNonEmpty(h, "Permissions-Policy", spec.PermissionsPolicy)
	setNonEmpty(h, "Referrer-Policy", spec.ReferrerPolicy)
}

func setCORSHeaders(h http.Header, spec *httproute.Headers, origin string) {
	for _, allowed := range []string{"*", origin} {
		if slices.Contains(spec.AccessControlAllowOriginList, allowed) {
			h.Set("Access-Control-Allow-Origin", allowed)
		}
	}

	if spec.AccessControlAllowCredentials {
		h.Set("Access-Control-Allow-Credentials", "true")
	}
	if spec.AddVaryHeader {
		h.Add("Vary", "Origin")
	}

	setNonEmpty(h, "Access-Control-Expose-Headers", spec.AccessControlExposeHeaders...)
}
