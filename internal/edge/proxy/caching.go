package proxy

import (
	"net/http"
	"strings"
)

// A CDN in front of the edge keeps files such as PDFs for hours unless a response forbids that, and serves them to
// visitors whom the edge would refuse. So each check that lets a request pass marks its response as private.

// forbidSharedCaching also removes the headers that caches prefer to Cache-Control: those of RFC 9213, such as
// CDN-Cache-Control, and the older ones of Fastly and nginx.
func forbidSharedCaching(h http.Header) {
	h.Add("Cache-Control", "private")
	for name := range h {
		if strings.HasSuffix(name, "-Cache-Control") || name == "Surrogate-Control" || name == "X-Accel-Expires" {
			delete(h, name)
		}
	}
}

// markAdmittedByAddress is for a request that has passed by its client's address. Without a trusted proxy, that is the
// address of the CDN itself, which then serves everybody on purpose.
func (x *exchange) markAdmittedByAddress() {
	if len(x.forwardedFor) > 0 {
		x.isPrivate = true
	}
}

// markAdmittedByLogin is for a request that has passed a login middleware. A direct response stays as Traefik's is.
func (x *exchange) markAdmittedByLogin(r *http.Request) {
	hasPassedCDN := r.Header["Cdn-Loop"] != nil || r.Header["Via"] != nil // RFC 8586 and RFC 9110
	if hasPassedCDN || len(x.forwardedFor) > 0 {
		x.isPrivate = true
	}
}
