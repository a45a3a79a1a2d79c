package proxy

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
)

const (
	// loginCookiePrefix, followed by a preview's stack, names the cookie of its login.
	loginCookiePrefix = "shoal_preview_"
	loginCookieLife   = 12 * time.Hour
)

// previewLogin asks a preview's visitors for a password once, and then knows them by a cookie. That leaves the
// Authorization header to the application.
type previewLogin struct {
	preview     httproute.Preview
	users       []string // lines of an htpasswd file
	key         []byte
	askPassword http.Handler
	next        http.Handler
}

func newPreviewLogin(preview httproute.Preview, auth *httproute.BasicAuth, next http.Handler) *previewLogin {
	l := &previewLogin{preview: preview, users: auth.Users, next: next}

	// Every edge derives the same key, and any change of the logins ends all cookies.
	l.key = []byte(preview.CookieKey + strings.Join(auth.Users, "\n"))
	l.askPassword = basicAuth(auth, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l.setCookie(exchangeOf(r))
		next.ServeHTTP(w, r)
	}))
	return l
}

func (l *previewLogin) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch x := exchangeOf(r); {
	case x.caller == l.preview.Stack, slices.ContainsFunc(x.loginCookies, l.isValidCookie):
		l.hidePassword(r)
		x.editors = append(x.editors, forbidSharedCaching)
		l.next.ServeHTTP(w, r)
	case l.isOwnPreflight(r):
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

// signCookie returns the value of a cookie that is valid until the given Unix time.
func (l *previewLogin) signCookie(expires int64) string {
	mac := hmac.New(sha256.New, l.key)
	fmt.Fprint(mac, expires)
	return fmt.Sprintf("%d.%.16x", expires, mac.Sum(nil))
}

func (l *previewLogin) isValidCookie(pair string) bool {
	value, isOwn := strings.CutPrefix(pair, loginCookiePrefix+l.preview.Stack+"=")
	seconds, _, _ := strings.Cut(value, ".")
	expires, _ := strconv.ParseInt(seconds, 10, 64) // the signature fails for any other text
	return isOwn && time.Now().Unix() < expires && hmac.Equal([]byte(value), []byte(l.signCookie(expires)))
}

// setCookie adds a cookie to the response. It is for the previews' domain, since a page may call another service.
func (l *previewLogin) setCookie(x *exchange) {
	_, domain, _ := strings.Cut(l.preview.HostSuffix, ".")
	cookie := &http.Cookie{
		Name:     loginCookiePrefix + l.preview.Stack,
		Value:    l.signCookie(time.Now().Add(loginCookieLife).Unix()),
		Domain:   domain,
		Path:     "/",
		MaxAge:   int(loginCookieLife.Seconds()),
		Secure:   x.secure,
		HttpOnly: true,
		SameSite: http.SameSiteLaxMode,
	}
	x.editors = append(x.editors, forbidSharedCaching, func(h http.Header) { h.Add("Set-Cookie", cookie.String()) })
}

// forbidSharedCaching keeps a CDN from serving a response to others. A cookie does not, unlike an Authorization header.
func forbidSharedCaching(h http.Header) { h.Add("Cache-Control", "private") }

// isOwnPreflight reports whether r is the CORS preflight of one of the preview's own pages.
func (l *previewLogin) isOwnPreflight(r *http.Request) bool {
	if r.Method != http.MethodOptions || r.Header.Get("Access-Control-Request-Method") == "" {
		return false
	}

	origin, err := url.Parse(r.Header.Get("Origin"))
	return err == nil && strings.HasSuffix(origin.Hostname(), l.preview.HostSuffix)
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

// takeLoginCookies removes the cookies of previews' logins from a request, and returns them. Browsers send them to
// every site in the previews' domain, and no task may see them.
func takeLoginCookies(h http.Header) (taken []string) {
	if !slices.ContainsFunc(h["Cookie"], func(line string) bool { return strings.Contains(line, loginCookiePrefix) }) {
		return nil
	}

	var kept []string
	for pair := range strings.SplitSeq(strings.Join(h["Cookie"], ";"), ";") {
		pair = strings.TrimSpace(pair)
		if strings.HasPrefix(pair, loginCookiePrefix) {
			taken = append(taken, pair)
		} else {
			kept = append(kept, pair)
		}
	}

	h.Del("Cookie")
	if len(kept) > 0 {
		h.Set("Cookie", strings.Join(kept, "; "))
	}
	return taken
}
