package team

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// The prefix __Host- keeps neighboring host names from setting these cookies.
const (
	sessionCookie = "__Host-shoal"
	flowCookie    = "__Host-shoal-flow"    // the secret of an OIDC sign-in under way
	refusalCookie = "__Host-shoal-refusal" // why that failed; in the URL, any link could put words on the page
)

// catchUpTimeout bounds the wait for a session that another manager may have just created.
const catchUpTimeout = 2 * time.Second

var errSignedOut = errdefs.ErrUnauthenticated.WithMessage("you are not signed in")

// serveSignedIn passes a request on to the console for as long as its session lasts with the same roles.
func (s *Server) serveSignedIn(w http.ResponseWriter, r *http.Request) {
	session := s.findSession(r)
	if session == nil {
		writeError(w, errSignedOut)
		return
	}

	who, err := s.findPerson(session)
	if err != nil {
		writeError(w, err)
		return
	}

	ctx, cancel := context.WithCancel(roles.WithPerson(r.Context(), who))
	defer cancel()
	defer s.requests.add(r, session, who, cancel)()

	// The console bounds its bodies and its work itself, so a request is only counted, as an upload is.
	r = r.WithContext(ctx)
	release, err := s.allowances.admit(w, r, holderOf(session), httpapi.KindUpload)
	if err != nil {
		writeError(w, err)
		return
	}
	defer release()

	s.cfg.Console.ServeHTTP(w, r)
}

// findSession returns the session of the request's cookie, or nil if there is none or it is over.
func (s *Server) findSession(r *http.Request) *cluster.Session {
	cookie, err := r.Cookie(sessionCookie)
	if err != nil {
		return nil
	}

	id := cluster.HashToken(cookie.Value)
	_, known := store.Get[*cluster.Session](s.cfg.Store.Snapshot(), id)
	if !known && s.strangers.allow(clientOf(r)) {
		ctx, cancel := context.WithTimeout(r.Context(), catchUpTimeout)
		defer cancel()

		_ = s.replica.catchUp(ctx) // no session is found then
	}

	session, ok := store.Get[*cluster.Session](s.cfg.Store.Snapshot(), id)
	if !ok || session.Bearer || session.Code || !s.cfg.Store.Now().Before(session.EndsAt) {
		return nil
	}
	return session
}

// findPerson returns the person whose requests a session's are, for the console and the API.
func (s *Server) findPerson(session *cluster.Session) (roles.Person, error) {
	who, err := roles.PersonOf(s.cfg.Store.Snapshot(), session).ForAPI()
	who.Records = s.cfg.Store.Snapshot
	return who, err
}

// startSession creates the session and gives its token to the browser.
func (s *Server) startSession(w http.ResponseWriter, r *http.Request, signIn cluster.SignIn) error {
	token := rand.Text()
	signIn.Session.ID, signIn.Session.SiteKey = cluster.HashToken(token), rand.Text()
	if err := s.cfg.SignIn(r.Context(), signIn); err != nil {
		return err
	}

	setCookie(w, sessionCookie, token, cluster.SessionLifetime)
	return nil
}

func (s *Server) signOut(w http.ResponseWriter, r *http.Request, _ wire.SignInForm) (any, error) {
	session := s.findSession(r)
	takeCookie(w, r, sessionCookie)
	if session == nil {
		return nil, nil
	}

	return nil, s.cfg.SignOut(r.Context(), session.ID)
}

func setCookie(w http.ResponseWriter, name, value string, lifetime time.Duration) {
	http.SetCookie(w, &http.Cookie{
		Name:     name,
		Value:    url.QueryEscape(value),
		Path:     "/",
		MaxAge:   int(lifetime.Seconds()),
		Secure:   true,
		HttpOnly: true,
		SameSite: http.SameSiteLaxMode, // so that links in chats, and the provider's redirect, work
	})
}

// takeCookie deletes a cookie and returns its value, or "".
func takeCookie(w http.ResponseWriter, r *http.Request, name string) string {
	cookie, err := r.Cookie(name)
	if err != nil {
		return ""
	}

	setCookie(w, name, "", -time.Second)
	value, _ := url.QueryUnescape(cookie.Value)
	return value
}
