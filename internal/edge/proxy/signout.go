package proxy

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// Only the console can end a session, and it would sign a browser straight back in if the edge merely deleted its
// cookie. So the edge replaces the cookie's value with a signed sign-out, which opens nothing. The next sign-in takes
// that along to the console, which ends the session and asks who is there.

// findSignOutRoute returns a route whose cookie the request asks to give up, or nil if it is no sign-out.
func (x *exchange) findSignOutRoute() *route {
	if x.request.Path != httproute.SignOutPath || x.table.config.Console == "" || x.caller != "" {
		return nil
	}

	routes := x.table.listRoutesOfHost(x.request.Host)
	if i := slices.IndexFunc(routes, (*route).hasAccess); i >= 0 {
		return routes[i]
	}
	return nil
}

func (r *route) hasAccess() bool { return r != nil && r.spec.Access != httproute.Access{} }

// serveSignOut serves [httproute.SignOutPath].
func (x *exchange) serveSignOut(r *http.Request, route *route) {
	// Whoever signs in next returns to the site's first page, which may be a path such as /admin.
	home := "/"
	if !x.routeFor(home, "").hasAccess() && len(route.rule.Paths) > 0 {
		home = escapePath(route.rule.Paths[0])
	}

	preview := route.spec.Preview
	id := x.readSignInCookie(preview)
	signedOutID, _ := x.readSignOut(preview)

	x.Header().Set("Cache-Control", "no-store")
	switch {
	case !x.secure:
		redirect(x, r, x.urlWithScheme("https", 0), false)
		return
	case id == "" && signedOutID == "":
		page := plainPage{title: "You are not signed in", text: "This browser has no session at this site."}
		page.link, page.linkText = signInLink(home), "Sign in"
		respondWithPage(x, http.StatusOK, page.render())
		return
	case !isDeliberate(r):
		page := plainPage{title: "Sign out?", text: "This signs you out of your team's sites and its console."}
		page.link, page.linkText = httproute.SignOutPath, "Sign out"
		respondWithPage(x, http.StatusForbidden, page.render())
		return
	}

	if visitor, ok := x.table.findVisitor(id); ok {
		x.user = visitor.Name
		cookie, _ := x.signInCookie(preview)
		value := id + "." + httproute.Sign(httproute.SignOutKey(visitor.Key), visitor.EndsAt)
		cookie.set(x, value, time.Until(visitor.EndsAt))
		x.loginCookies = append(x.loginCookies, cookie.name+"="+value) // for sendToConsole
	}

	if acceptsHTML(r) {
		x.sendToConsole(home, preview)
	} else { // a script could not follow the redirect
		x.WriteHeader(http.StatusNoContent)
	}
}

// isDeliberate reports whether the user, or the site's own page, asks to sign out. An image, a prefetched link and a
// link on another site do not.
func isDeliberate(r *http.Request) bool {
	isForeign := r.Header["Sec-Fetch-Site"] != nil && !isFromOwnPage(r)
	return !isForeign && r.Header["Sec-Purpose"] == nil && (isNavigation(r) || r.Method == http.MethodPost)
}

// readSignOut returns the ID of the visitor who has signed out in this browser, and the signature for the console.
// Both are empty once that session has ended.
func (x *exchange) readSignOut(preview httproute.Preview) (id, signature string) {
	cookie, _ := x.signInCookie(preview)
	value := x.findSignedValue(cookie, httproute.SignOutKey)
	id, signature, _ = strings.Cut(value, ".")
	return id, signature
}

// isCodeOfSignedOut reports whether a code is for the session that has signed out in this browser.
func (x *exchange) isCodeOfSignedOut(code string, preview httproute.Preview) bool {
	id, _ := x.readSignOut(preview)
	return id != "" && strings.HasPrefix(code, id+".")
}
