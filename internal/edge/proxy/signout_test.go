package proxy

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/tokentext"
)

const signOut = "https://a.test" + httproute.SignOutPath

// wantSignOutOf checks that a response sends the browser to the console, to end the user's session.
func wantSignOutOf(t *testing.T, user, response string) {
	t.Helper()
	signature := must(url.Parse(findText(`Location: (.*)`, response))).Query().Get(httproute.ParamSignedOut)
	if !httproute.IsSigned(signature, httproute.SignOutKey("key of "+user), time.Now()) {
		t.Errorf("want a sign-out of %s in\n%s", user, response)
	}
}

func findSignInCookie(response string) string {
	return "\nCookie: " + findText(`Set-Cookie: (\S*signin(?:_shop--a)?=[^;]*)`, response)
}

func TestSignOutReachesTheConsole(t *testing.T) {
	e := startClosedEdge(t, echo, signInToShop)
	cookie := e.signIn("vera", "https://a.test/")
	for _, method := range []string{"GET ", "POST "} {
		wantSignOutOf(t, "vera", e.ask(method+signOut+navigates+cookie, "302 Found", "Location: "+consoleOrigin))
	}

	// After a script's request, the next page takes the sign-out along.
	signedOut := findSignInCookie(e.ask("POST "+signOut+cookie, "204 No Content"))
	e.ask("GET https://a.test/"+signedOut, "401 Unauthorized")
	wantSignOutOf(t, "vera", e.ask("GET https://a.test/"+navigates+signedOut))
	wantSignOutOf(t, "vera", e.ask("GET "+signOut+navigates+signedOut))

	// A code for the session that has signed out does not sign it in again.
	flow, back := e.beginSignIn("vera", "https://a.test/")
	e.ask("GET "+back+flow+signedOut, "The sign-in did not work", "!Set-Cookie")
	flow, back = e.beginSignIn("anna", "https://a.test/")
	e.ask("GET "+back+flow+signedOut, "302 Found", "__Host-shoal_signin=")
}

func TestSignOutMustBeDeliberate(t *testing.T) {
	e := startClosedEdge(t, echo, signInToShop)
	cookie := e.signIn("vera", "https://a.test/")
	for _, headers := range []string{
		"\nAccept: image/*", navigates + "\nSec-Fetch-Site: same-site", navigates + "\nSec-Purpose: prefetch",
	} {
		e.ask("GET "+signOut+cookie+headers, "Sign out?", "!Set-Cookie")
	}

	e.ask("GET "+signOut+navigates, "You are not signed in", "!Location")
	e.ask("GET http://a.test"+httproute.SignOutPath+navigates, "Location: "+signOut)

	e.addSite("blog", "Host(`blog.test`)")
	e.ask("GET https://blog.test"+httproute.SignOutPath, "> GET "+httproute.SignOutPath)
}

func TestSignOutOfAPreviewBelowAPath(t *testing.T) {
	e := startClosedEdge(t, echo, signInToShop)
	route := &e.config.Routes[0]
	route.Rule = "(Host(`web-a.p.test`) || Host(`api-a.p.test`)) && PathPrefix(`/admin`)"
	route.Preview = httproute.Preview{Stack: "shop--a", HostSuffix: "-a.p.test"}
	e.apply()

	cookie := e.signIn("vera", "https://web-a.p.test/admin")
	response := e.ask("GET https://web-a.p.test"+httproute.SignOutPath+navigates+cookie,
		"Domain=p.test", "return="+encodeReturn("/admin"))
	wantSignOutOf(t, "vera", response)
	e.ask("GET https://api-a.p.test/admin"+findSignInCookie(response), "401 Unauthorized")
}

func TestExpiredCodeIsRefused(t *testing.T) {
	e := startClosedEdge(t, echo, signInToShop)
	flow, back := e.beginSignIn("anna", "https://a.test/")

	key := httproute.CodeKey("key of anna", "a.test", tokentext.Hash(findText(`=(.*)`, flow)))
	expired := strings.Split(back, "code=")[0] + "code=" + idOfSecret("anna") + "." + httproute.Sign(key, time.Now())
	e.ask("GET "+expired+flow, "403 Forbidden", "clock", "!Set-Cookie")

	// With a clock that is days ahead, the session seems over too.
	e.changeVisitor("anna", func(v *httproute.Visitor) { v.EndsAt = time.Now() })
	e.ask("GET "+expired+flow, "403 Forbidden", "clock")
}
