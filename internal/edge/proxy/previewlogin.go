package proxy

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// passwordCookieLife is how long a preview's password counts.
const passwordCookieLife = 12 * time.Hour

// previewLogin asks a preview's visitors for a password once, and then knows them by a cookie. That leaves the
// Authorization header to the application.
type previewLogin struct {
	preview     httproute.Preview
	users       []string // lines of an htpasswd file
	cookie      loginCookie
	key         string
	askPassword http.Handler
	next        http.Handler
}

func newPreviewLogin(preview httproute.Preview, auth *httproute.BasicAuth, next http.Handler) *previewLogin {
	l := &previewLogin{preview: preview, users: auth.Users, next: next}
	l.cookie = newPreviewCookie(previewCookiePrefix, preview)

	// Every edge derives the same key, and any change of the logins ends all cookies.
	l.key = preview.CookieKey + strings.Join(auth.Users, "\n")
	l.askPassword = basicAuth(auth, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x := exchangeOf(r)
		x.isPrivate = true
		l.cookie.set(x, httproute.Sign(l.key, time.Now().Add(passwordCookieLife)), passwordCookieLife)
		next.ServeHTTP(w, r)
	}))
	return l
}

func (l *previewLogin) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch x := exchangeOf(r); {
	case x.caller == l.preview.Stack, l.hasValidCookie(x):
		l.hidePassword(r)
		x.isPrivate = true
		l.next.ServeHTTP(w, r)
	case isOwnPreflight(r, l.preview):
		allowPreflight(w, r)
	default:
		l.askPassword.ServeHTTP(w, r)
	}
}

// hidePassword removes the login's password, which a browser goes on sending beside the cookie.
func (l *previewLogin) hidePassword(r *http.Request) {
	user, _, ok := r.BasicAuth()
	if ok && slices.ContainsFunc(l.users, func(line string) bool { return strings.HasPrefix(line, user+":") }) {
		r.Header.Del("Authorization")
	}
}

func (l *previewLogin) hasValidCookie(x *exchange) bool {
	_, ok := l.cookie.find(x, func(value string) bool { return httproute.IsSigned(value, l.key, time.Now()) })
	return ok
}

// isOwnPreflight reports whether r is the CORS preflight of one of a preview's own pages. preview may be zero.
func isOwnPreflight(r *http.Request, preview httproute.Preview) bool {
	if preview.Stack == "" || !isPreflight(r) {
		return false
	}

	origin, err := url.Parse(r.Header.Get("Origin"))
	return err == nil && strings.HasSuffix(origin.Hostname(), preview.HostSuffix)
}

// allowPreflight responds in the task's place. A preflight has no credentials, so it must not reach the task. The
// request that follows needs the cookie, and the task's CORS headers decide whether the page can read the response.
func allowPreflight(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Access-Control-Allow-Origin", r.Header.Get("Origin"))
	h.Set("Access-Control-Allow-Methods", r.Header.Get("Access-Control-Request-Method"))
	h.Set("Access-Control-Allow-Headers", r.Header.Get("Access-Control-Request-Headers"))
	h.Set("Access-Control-Allow-Credentials", "true")
	w.WriteHeader(http.StatusNoContent)
}
