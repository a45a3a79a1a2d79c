package team

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/edge/routes"
)

// This file has the console's half of the sign-in before a site.
// docs/internals/design/authentication.md draws the whole exchange.

// sitePage is the page that signs a visitor in, or says why a site stays closed. The request's parameters follow.
// They are no fragment, which would replace that of the visitor's link; the page moves them there.
const sitePage = "/?site="

// serveSiteSignIn sends a browser back to its site if it may enter, and otherwise to the page.
func (s *Server) serveSiteSignIn(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), signInTimeout)
	defer cancel()

	// The page asks again, and shows the error.
	next, err := s.issueSiteCode(w, r.WithContext(ctx))
	if err != nil {
		next = sitePage + r.URL.Query().Encode()
	}

	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Referrer-Policy", "no-referrer")
	w.Header().Set("Location", next)
	w.WriteHeader(http.StatusSeeOther)
}

// enterSite is [Server.serveSiteSignIn] for the page.
func (s *Server) enterSite(w http.ResponseWriter, r *http.Request, _ wire.SignInForm) (any, error) {
	next, err := s.issueSiteCode(w, r)
	return wire.SiteEntry{URL: next}, err
}

// issueSiteCode returns the address at which the browser trades a code for a site's cookie. It writes no record,
// unless the browser has signed out at the site: then it ends the session instead.
func (s *Server) issueSiteCode(w http.ResponseWriter, r *http.Request) (string, error) {
	snap, session, release, err := s.confirmSession(w, r)
	if err != nil {
		return "", err
	}
	defer release()

	// Only an edge can sign this, so no link can sign anybody out. It does not fit the session that signs in next.
	query := r.URL.Query()
	if httproute.IsSigned(query.Get(httproute.ParamSignedOut), httproute.SignOutKey(session.SiteKey), time.Now()) {
		if err := s.cfg.SignOut(r.Context(), session.ID); err != nil {
			return "", err
		}

		takeCookie(w, r, sessionCookie)
		return "", errSignedOut
	}

	host, challenge := query.Get(httproute.ParamHost), query.Get(httproute.ParamChallenge)
	if err := checkSite(snap, roles.PersonOf(snap, session), host); err != nil {
		return "", err
	}

	// The edge compares the end with its own clock, so this is no swarm time.
	expires := time.Now().Add(httproute.CodeLifetime)
	signature := httproute.Sign(httproute.CodeKey(session.SiteKey, host, challenge), expires)

	back := url.URL{Scheme: "https", Host: host, Path: httproute.SignInPath}
	if strings.Contains(host, ":") { // an IPv6 address
		back.Host = "[" + host + "]"
	}

	back.RawQuery = url.Values{
		httproute.ParamCode:   {httproute.VisitorID(session.ID) + "." + signature},
		httproute.ParamReturn: {query.Get(httproute.ParamReturn)},
	}.Encode()
	return back.String(), nil
}

// confirmSession returns the request's session as the leader has it, within the limits of its holder. Unless it fails,
// release must follow.
func (s *Server) confirmSession(
	w http.ResponseWriter,
	r *http.Request,
) (_ *store.Snapshot, _ *cluster.Session, release func(), err error) {
	session := s.findSession(r)
	if session == nil || session.SiteKey == "" { // it dates from an older version
		return nil, nil, nil, errSignedOut
	}

	release, err = s.allowances.admit(w, r, holderOf(session), httpapi.KindCall)
	if err != nil {
		return nil, nil, nil, err
	}
	if s.replica.catchUp(r.Context()) != nil {
		release()
		return nil, nil, nil, errNoLeader
	}

	snap := s.cfg.Store.Snapshot()
	if _, exists := store.Get[*cluster.Session](snap, session.ID); !exists {
		release()
		return nil, nil, nil, errSignedOut
	}
	return snap, session, release, nil
}

// checkSite returns an error unless the edge serves the host behind a sign-in or a maintenance that the person may
// pass. A code goes to no other address. One error covers both causes, since stacks do not learn each other's hosts.
func checkSite(snap *store.Snapshot, who roles.Person, host string) error {
	mayPass := func(a httproute.Access) bool {
		if a.SignIn {
			return who.May(roles.Visit, a.Stack)
		}
		return who.May(roles.Operate, a.Maintenance)
	}

	if host == "" || !httproute.IsHost(host) {
		return errdefs.ErrInvalidArgument.WithMessage("this link is incomplete: open the site's address again")
	}
	if snap.Edge() == nil || !slices.ContainsFunc(routes.Build(snap).ListAccess(host), mayPass) {
		return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
			"%s has no role that opens %.253s, or that is no site of this swarm: check the address, or ask an admin",
			who.Name, host))
	}
	return nil
}
