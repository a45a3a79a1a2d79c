package team

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/push"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

var (
	errNoBearer = errdefs.ErrUnauthenticated.WithMessage(
		"this API needs a token: set SHOAL_TOKEN, or run 'shoal context login'")
	errMalformedBearer = errdefs.ErrUnauthenticated.WithMessage("the token is incomplete, or not one of Shoal's")
	errUnknownBearer   = errdefs.ErrUnauthenticated.WithMessage("the token was removed, has expired or is another swarm's")
	errNoAPI           = errdefs.ErrUnavailable.WithMessage(
		"this console dates from an older version and serves no API: run 'shoal console serve' again")
	errBrowser     = errdefs.ErrPermissionDenied.WithMessage("browsers may not use the API")
	errUnconfirmed = &refusal{
		status: http.StatusServiceUnavailable,
		message: "this manager has no leader and cannot check the token: try again, or have an admin run " +
			"'shoal swarm health' on it",
		retryAfter: time.Second,
	}
)

// bearerDoor is a handler that tokens open.
type bearerDoor struct {
	handler http.Handler
	// tokenOf returns the text of a request's token, or "".
	tokenOf func(*http.Request) string
	kindOf  func(*http.Request) httpapi.Kind
	// refuse writes an error in the form that the door's clients read.
	refuse func(http.ResponseWriter, error)
}

func apiDoor(api http.Handler) bearerDoor {
	return bearerDoor{
		handler: httpapi.LimitBodyTime(orNotFound(api)),
		tokenOf: bearerOf,
		kindOf:  httpapi.KindOf,
		refuse: func(w http.ResponseWriter, err error) {
			if errdefs.IsUnauthorized(err) {
				w.Header().Set("WWW-Authenticate", `Bearer realm="shoal"`)
			}
			writeError(w, err)
		},
	}
}

func registryDoor(registry http.Handler) bearerDoor {
	return bearerDoor{
		handler: httpapi.LimitUploadTime(orNotFound(registry)),
		tokenOf: func(r *http.Request) string {
			if _, password, ok := r.BasicAuth(); ok {
				return password
			}
			return bearerOf(r)
		},
		kindOf: registryKindOf,
		refuse: writeRegistryError,
	}
}

// registryKindOf takes a manifest's upload for a call, because the registry holds it in memory.
func registryKindOf(r *http.Request) httpapi.Kind {
	if r.Method == http.MethodPut && path.Base(path.Dir(r.URL.Path)) == "manifests" {
		return httpapi.KindCall
	}
	return httpapi.KindUpload
}

func orNotFound(h http.Handler) http.Handler {
	if h != nil {
		return h
	}
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		writeError(w, errdefs.ErrNotFound.WithMessage("page not found"))
	})
}

func bearerOf(r *http.Request) string {
	scheme, text, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return text
}

// writeRegistryError writes an error of the OCI distribution API.
func writeRegistryError(w http.ResponseWriter, err error) {
	status := prepareError(w, err)
	if status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Basic realm="shoal"`)
	}

	message := err.Error()
	if errors.Is(err, errNoBearer) {
		message = "log in with a token of the swarm as the password"
	}

	push.WriteRefusal(w, status, message)
}

// serveBearer passes a request through the door, within its token's limits and for as long as the token lasts with
// the same roles.
func (s *Server) serveBearer(w http.ResponseWriter, r *http.Request, door bearerDoor) {
	session, err := s.findBearer(r, door.tokenOf(r))
	if err != nil {
		door.refuse(w, err)
		return
	}

	who, err := s.findPerson(session)
	if err != nil {
		door.refuse(w, err)
		return
	}

	ctx, cancel := context.WithCancel(roles.WithPerson(r.Context(), who))
	defer cancel()

	// A cancellation alone would end a stream as if it were complete, and not reach a hijacked connection.
	r = r.WithContext(ctx)
	defer s.requests.add(r, session, who, func() {
		breakOff(w, r)
		cancel()
	})()

	release, err := s.allowances.admit(w, r, holderOf(session), door.kindOf(r))
	if err != nil {
		door.refuse(w, err)
		return
	}
	defer release()

	// The request may be relayed to another node, which must not learn the token.
	r.Header.Del("Authorization")
	r.Header.Del("Cookie")
	roles.SetHeader(r)
	door.handler.ServeHTTP(w, r)
}

// findBearer returns the session of a token's text, or the refusal of the request that has sent it.
func (s *Server) findBearer(r *http.Request, text string) (*cluster.Session, error) {
	if err := s.checkServesAPI(); err != nil {
		return nil, err
	}
	if isFromBrowser(r) { // it would add a remembered password to another site's request
		return nil, errBrowser
	}
	if text == "" {
		return nil, errNoBearer
	}

	token, err := cluster.ParseToken(text)
	if err != nil {
		return nil, errMalformedBearer
	}

	id := token.SessionID()
	_, known := store.Get[*cluster.Session](s.cfg.Store.Snapshot(), id)
	if !known && !s.strangers.allow(clientOf(r)) {
		return nil, errManyStrangers
	}

	// An unknown token may be a moment old. A known one may have been removed while this manager was cut off.
	if !known || s.replica.age() > maxReplicaAge {
		if s.replica.catchUp(r.Context()) != nil {
			return nil, errUnconfirmed
		}
	}

	session, ok := store.Get[*cluster.Session](s.cfg.Store.Snapshot(), id)
	switch {
	case !ok || !session.Bearer || session.Code:
		return nil, errUnknownBearer
	case !s.cfg.Store.Now().Before(session.EndsAt):
		return nil, errdefs.ErrUnauthenticated.WithMessage(fmt.Sprintf(
			"the token expired on %s", session.EndsAt.UTC().Format("2006-01-02 at 15:04 MST")))
	}
	return session, nil
}

func (s *Server) checkServesAPI() error {
	snap := s.cfg.Store.Snapshot()
	switch settings := snap.Console(); {
	case settings == nil:
		return errNotServed
	case !settings.ServesAPI:
		return errNoAPI
	}
	return nil
}

// isFromBrowser reports whether the request has headers that a page can neither set nor remove.
func isFromBrowser(r *http.Request) bool {
	return r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != ""
}

// holderOf returns whose limits a session counts against. Signing in again gains nothing.
func holderOf(session *cluster.Session) string {
	if session.OIDC || len(session.Accounts) == 0 {
		return "OIDC " + session.Name
	}
	return session.Accounts[0]
}
