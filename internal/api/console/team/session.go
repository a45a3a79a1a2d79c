package team

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console/wire"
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
	id := s.findSession(r)
	who, left := s.personOf(id)
	ctx, cancel := context.WithTimeout(r.Context(), left)
	defer cancel()

	request := &openRequest{sessionID: id, scope: who.Scope(), cancel: cancel}
	s.requests.add(request)
	defer s.requests.remove(request)

	if left <= 0 || s.scopeOf(id) != request.scope { // a change before add has canceled nothing
		writeError(w, errSignedOut)
		return
	}

	s.cfg.Console.ServeHTTP(w, r.WithContext(roles.WithPerson(ctx, who)))
}

// findSession returns the ID that the request's session has, if it exists.
func (s *Server) findSession(r *http.Request) string {
	cookie, err := r.Cookie(sessionCookie)
	if err != nil {
		return ""
	}

	id := cluster.HashToken(cookie.Value)
	if _, ok := store.Get[*cluster.Session](s.cfg.Store.Snapshot(), id); !ok {
		ctx, cancel := context.WithTimeout(r.Context(), catchUpTimeout)
		defer cancel()

		_ = s.cfg.ReadBarrier(ctx) // the caller finds no session then
	}

	return id
}

// personOf returns a session's person with their current roles, and the time that is left, which is none without one.
func (s *Server) personOf(sessionID string) (roles.Person, time.Duration) {
	snap := s.cfg.Store.Snapshot()
	session, ok := store.Get[*cluster.Session](snap, sessionID)
	if !ok {
		return roles.Person{}, 0
	}

	who := roles.Person{Name: session.Name, Via: session.Via()}
	for _, name := range session.Accounts {
		if a, ok := store.Get[*cluster.Account](snap, name); ok {
			who.Grants = append(who.Grants, a.Grants...)
		}
	}

	slices.Sort(who.Grants)
	who.Grants = slices.Compact(who.Grants)
	return who, session.EndsAt.Sub(s.cfg.Store.Now())
}

func (s *Server) scopeOf(sessionID string) string {
	who, _ := s.personOf(sessionID)
	return who.Scope()
}

// startSession creates the session and gives its token to the browser.
func (s *Server) startSession(w http.ResponseWriter, r *http.Request, signIn cluster.SignIn) error {
	token := rand.Text()
	signIn.Session.ID = cluster.HashToken(token)
	if err := s.cfg.SignIn(r.Context(), signIn); err != nil {
		return err
	}

	setCookie(w, sessionCookie, token, cluster.SessionLifetime)
	return nil
}

func (s *Server) signOut(w http.ResponseWriter, r *http.Request, _ wire.SignInForm) (any, error) {
	id := s.findSession(r)
	takeCookie(w, r, sessionCookie)
	if _, left := s.personOf(id); left <= 0 {
		return nil, nil
	}

	return nil, s.cfg.SignOut(r.Context(), id)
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

// requestTable holds the requests under way, among them streams and shells.
type requestTable struct {
	mu   sync.Mutex
	open map[*openRequest]bool
}

type openRequest struct {
	sessionID string
	scope     string // see [roles.Person.Scope]
	cancel    context.CancelFunc
}

func (t *requestTable) add(r *openRequest) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.open == nil {
		t.open = map[*openRequest]bool{}
	}
	t.open[r] = true
}

func (t *requestTable) remove(r *openRequest) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.open, r)
}

func (t *requestTable) cancelOutdated(scopeOf func(sessionID string) string) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for r := range t.open {
		if scopeOf(r.sessionID) != r.scope {
			r.cancel()
		}
	}
}
