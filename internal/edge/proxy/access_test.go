package proxy

import (
	"bufio"
	"crypto/tls"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/tokentext"
)

const (
	consoleOrigin = "https://ops.test:8443"
	navigates     = "\nAccept: text/html"
)

var (
	signInToShop    = httproute.Access{SignIn: true, Stack: "shop"}
	shopMaintenance = httproute.Access{Maintenance: "shop"}
)

// startClosedEdge serves one route with an access. Its visitors are anna, who operates shop, and vera, who visits it.
// Each has a browser's session under her name, and a token with the secret "NAME's".
func startClosedEdge(t *testing.T, task http.HandlerFunc, access httproute.Access) *testEdge {
	e := startEdge(t, task)
	e.visitorWait = 0
	e.config.Console = consoleOrigin
	e.config.Services = map[string]httproute.Service{"web": {ID: "1", Stack: "shop"}}
	e.config.Routes[0].Rule = "Host(`a.test`) || Host(`b.test`) || Host(`web-a.p.test`) || Host(`api-a.p.test`)"
	e.config.Routes[0].Access, e.config.Routes[0].Blocked = access, true
	if access.Maintenance != "" {
		e.config.Maintenance = map[string]httproute.Maintenance{"shop": {RetryAfter: time.Minute}}
	}

	e.config.Visitors = map[string]httproute.Visitor{}
	for name, operates := range map[string][]string{"anna": {"shop"}, "vera": nil} {
		v := httproute.Visitor{Name: name, EndsAt: time.Now().Add(time.Hour)}
		v.Visits, v.Operates = []string{"shop"}, operates
		e.config.Visitors[idOfSecret(name+"'s")] = v

		v.Key = "key of " + name
		e.config.Visitors[idOfSecret(name)] = v
	}

	e.apply()
	return e
}

func idOfSecret(secret string) string { return httproute.VisitorID(tokentext.Hash(secret)) }

func bearer(secret string) string {
	return "Bearer " + tokentext.Format(tokentext.Parts{Secret: secret})
}

// changeVisitor applies a change to the visitor with a secret.
func (e *testEdge) changeVisitor(secret string, change func(*httproute.Visitor)) {
	e.config.Visitors = maps.Clone(e.config.Visitors)
	v := e.config.Visitors[idOfSecret(secret)]
	change(&v)
	e.config.Visitors[idOfSecret(secret)] = v
	e.apply()
}

// ask serves "METHOD URL" with any further lines as headers, checks the response and returns it.
func (e *testEdge) ask(request string, want ...string) string {
	e.t.Helper()
	lines := strings.Split(request, "\n")
	method, target, _ := strings.Cut(lines[0], " ")
	r := httptest.NewRequest(method, target, nil)
	r.URL.Scheme, r.URL.Host = "", ""
	for _, line := range lines[1:] {
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Add(name, value)
	}

	w, got := httptest.NewRecorder(), &strings.Builder{}
	e.ServeHTTP(w, r)
	_ = w.Result().Write(got)

	response := strings.ReplaceAll(got.String(), "\r\n", "\n")
	checkText(e.t, request, response, want...)
	return response
}

func findText(pattern, response string) string {
	match := regexp.MustCompile(pattern).FindStringSubmatch(response)
	if match == nil {
		return ""
	}
	return match[1]
}

// beginSignIn returns the browser's flow cookie, and the address to which the console sends a signed-in user.
func (e *testEdge) beginSignIn(user, address string) (cookie, back string) {
	e.t.Helper()
	response := e.ask("GET "+address+navigates, "302 Found", "Location: "+consoleOrigin+"/auth/site?", "!> GET")
	query := must(url.Parse(findText(`Location: (.*)`, response))).Query()

	host := query.Get("host")
	key := httproute.CodeKey("key of "+user, host, query.Get("challenge"))
	code := idOfSecret(user) + "." + httproute.Sign(key, time.Now().Add(time.Minute))
	return "\nCookie: " + findText(`Set-Cookie: ([^;]*)`, response),
		"https://" + host + httproute.SignInPath + "?return=" + query.Get("return") + "&code=" + code
}

// signIn returns the header with the user's cookie for the site.
func (e *testEdge) signIn(user, address string) string {
	e.t.Helper()
	flow, back := e.beginSignIn(user, address)
	response := e.ask("GET "+back+flow, "302 Found", "_flow=; Path=/; Max-Age=0")
	return "\nCookie: " + findText(`Set-Cookie: (\S*signin(?:_shop--a)?=[^;]*)`, response)
}

func TestSignInAdmitsOnlyVisitors(t *testing.T) {
	const forged = "\nX-Forwarded-User: root\nX_Forwarded_User: root"
	e := startClosedEdge(t, echo, signInToShop)
	e.config.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}
	e.apply()

	e.ask("GET https://a.test/"+forged, "401 Unauthorized", `Bearer realm="shoal"`)
	e.ask("POST https://a.test/"+navigates, "401 Unauthorized")
	e.ask("GET http://a.test/x?y"+navigates, "Location: https://a.test/x?y", "!Set-Cookie")

	flow, back := e.beginSignIn("vera", "https://a.test/x?y=%2F")
	e.ask("GET "+back+flow, "Location: https://a.test/x?y=%2F", "__Host-shoal_signin=", "HttpOnly; Secure; SameSite=Lax")

	cookie := e.signIn("vera", "https://a.test/")
	e.ask("GET https://a.test/"+cookie+"; own=1\nAuthorization: Bearer app"+forged, "200 OK", "Cache-Control: private",
		"> X-Forwarded-User: vera\n", "> Cookie: own=1\n", "> Authorization: Bearer app", "!root", "!shoal_signin")

	e.ask("GET https://a.test/"+cookie+"0", "401 Unauthorized")
	e.ask("GET https://b.test/"+cookie, "401 Unauthorized")
	e.ask("GET http://a.test/"+cookie, "302 Found")
	e.ask("GET https://a.test/"+strings.Replace(cookie, idOfSecret("vera"), idOfSecret("anna"), 1), "401 Unauthorized")

	e.changeVisitor("vera", func(v *httproute.Visitor) { v.Name = "vé\nra" })
	e.ask("GET https://a.test/"+cookie, "> X-Forwarded-User: v%C3%A9%0Ara\n")
	e.changeVisitor("vera", func(v *httproute.Visitor) { v.Visits = []string{"blog"} })
	e.ask("GET https://a.test/"+cookie, "403 Forbidden")
	e.changeVisitor("vera", func(v *httproute.Visitor) { v.Visits, v.EndsAt = []string{"shop"}, time.Now() })
	e.ask("GET https://a.test/"+cookie, "401 Unauthorized")
}

func TestCodeWorksOnceInOneBrowserAtOneHost(t *testing.T) {
	e := startClosedEdge(t, echo, signInToShop)
	flow, back := e.beginSignIn("anna", "https://a.test/")
	otherFlow, _ := e.beginSignIn("anna", "https://a.test/")
	refused := []string{"403 Forbidden", "!Set-Cookie", "Sign in again", "Referrer-Policy: no-referrer"}

	e.ask("GET "+back, refused...)
	e.ask("GET "+back+otherFlow, refused...)
	e.ask("GET "+strings.Replace(back, "a.test", "b.test", 1)+flow, refused...)
	e.ask("GET https://a.test/\nCookie: __Host-shoal_signin="+findText(`code=(.*)`, back), "401 Unauthorized")

	cookie := "\nCookie: " + findText(`Set-Cookie: (\S*signin=[^;]*)`, e.ask("GET "+back+flow, "302 Found"))
	e.ask("GET "+back+flow, refused...)
	e.ask("GET "+back+cookie, "302 Found", "!Set-Cookie") // a second tab, after the first has ended the flow

	flow, back = e.beginSignIn("anna", "https://a.test/")
	key := httproute.CodeKey("key of anna", "a.test", tokentext.Hash(findText(`=(.*)`, flow)))
	expired := idOfSecret("anna") + "." + httproute.Sign(key, time.Now())
	e.ask("GET "+strings.Split(back, "code=")[0]+"code="+expired+flow, refused...)

	// A token has no key, and an empty key must not sign anything.
	key = httproute.CodeKey("", "a.test", tokentext.Hash(findText(`=(.*)`, flow)))
	keyless := idOfSecret("anna's") + "." + httproute.Sign(key, time.Now().Add(time.Minute))
	e.ask("GET "+strings.Split(back, "code=")[0]+"code="+keyless+flow, refused...)
	keyless = idOfSecret("anna's") + "." + httproute.Sign(" cookie a.test", time.Now().Add(time.Minute))
	e.ask("GET https://a.test/\nCookie: __Host-shoal_signin="+keyless, "401 Unauthorized")
}

func TestCodeWaitsForItsSession(t *testing.T) {
	e := startClosedEdge(t, echo, signInToShop)
	e.visitorWait = time.Minute
	flow, back := e.beginSignIn("nina", "https://a.test/")

	done := make(chan struct{})
	go func() {
		defer close(done)
		e.ask("GET "+back+flow, "302 Found", "__Host-shoal_signin=")
	}()

	e.changeVisitor("nina", func(v *httproute.Visitor) {
		*v = e.config.Visitors[idOfSecret("vera")]
		v.Key = "key of nina"
	})
	<-done
}

func FuzzReturnStaysOnTheHost(f *testing.F) {
	for _, uri := range []string{"/a?b", "//b.test", "https://b.test/", "@b.test", `/\b.test`, "*", "/\r\nX: y"} {
		f.Add(uri)
	}

	f.Fuzz(func(t *testing.T, uri string) {
		back := "https://a.test" + decodeReturn(encodeReturn(uri)).RequestURI()
		if u, err := url.Parse(back); (err == nil && u.Host != "a.test") || !strings.HasPrefix(back, "https://a.test/") {
			t.Errorf("%q leads to %q, want an address on a.test", uri, back)
		}
	})
}

func TestTokensNeverReachTheTask(t *testing.T) {
	e := startClosedEdge(t, echo, signInToShop)
	e.ask("GET https://a.test/\nAuthorization: "+bearer("vera's"), "> X-Forwarded-User: vera", "!> Authorization")
	e.ask("GET https://a.test/\nProxy-Authorization: "+bearer("vera's")+"\nAuthorization: Basic YTpi",
		"> Authorization: Basic YTpi", "!> Proxy-Authorization")

	e.ask("GET https://a.test/\nAuthorization: "+bearer("nobody's"), "401 Unauthorized")
	e.ask("GET https://a.test/\nAuthorization: "+bearer("vera"), "401 Unauthorized") // the console's cookie
	e.ask("GET http://a.test/\nAuthorization: "+bearer("vera's"), "302 Found")
}

func TestSignInCoversAllHostsOfAPreview(t *testing.T) {
	e := startClosedEdge(t, echo, signInToShop)
	route := &e.config.Routes[0]
	route.Preview = httproute.Preview{Stack: "shop--a", HostSuffix: "-a.p.test"}
	e.apply()

	cookie := e.signIn("vera", "https://web-a.p.test/")
	e.ask("GET https://api-a.p.test/"+cookie, "> X-Forwarded-User: vera", "!shoal_signin")
	e.ask("OPTIONS https://api-a.p.test/\nAccess-Control-Request-Method: PUT\nOrigin: https://web-a.p.test", "204 No")

	route.Preview.Stack = "shop--b"
	e.apply()
	e.ask("GET https://api-a.p.test/"+strings.Replace(cookie, "shop--a", "shop--b", 1), "401 Unauthorized")
}

func TestRevocationEndsOpenConnections(t *testing.T) {
	stream := func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") == "" {
			io.WriteString(w, "open\n")
			http.NewResponseController(w).Flush()
			<-t.Context().Done()
			return
		}

		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\nopen\n")
		<-t.Context().Done()
	}

	for name, request := range map[string]string{
		"events":    "GET / HTTP/1.1\r\n",
		"long POST": "POST / HTTP/1.1\r\nContent-Length: 0\r\n",
		"WebSocket": "GET / HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n",
	} {
		e := startClosedEdge(t, stream, signInToShop)
		open := func(secret string) *bufio.Reader {
			conn := must(tls.Dial("tcp", e.secure, insecure))
			t.Cleanup(func() { conn.Close() })
			conn.SetDeadline(time.Now().Add(time.Minute))
			io.WriteString(conn, request+"Host: a.test\r\nAuthorization: "+bearer(secret)+"\r\n\r\n")

			reader := bufio.NewReader(conn)
			for must(reader.ReadString('\n')) != "open\n" {
			}
			return reader
		}

		revoked := open("vera's")
		open("anna's")
		e.changeVisitor("vera's", func(v *httproute.Visitor) { v.Visits = nil })
		if _, err := io.ReadAll(revoked); os.IsTimeout(err) {
			t.Errorf("%s: the connection of a revoked visitor stays open", name)
		}

		e.visits.mu.Lock()
		if got := len(e.visits.open); got != 1 {
			t.Errorf("%s: got %d open visits, want that of the other visitor", name, got)
		}
		e.visits.mu.Unlock()
	}
}

func TestRevocationEndsAStreamOfHTTP2(t *testing.T) {
	e := startClosedEdge(t, func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}, signInToShop)

	transport := &http.Transport{TLSClientConfig: insecure.Clone(), ForceAttemptHTTP2: true}
	defer transport.CloseIdleConnections()

	r := must(http.NewRequest(http.MethodGet, "https://"+e.secure, nil))
	r.Host = "a.test"
	r.Header.Set("Authorization", bearer("vera's"))
	resp := must((&http.Client{Transport: transport, Timeout: time.Minute}).Do(r))
	defer resp.Body.Close()

	e.changeVisitor("vera's", func(v *httproute.Visitor) { v.Visits = nil })
	if _, err := io.ReadAll(resp.Body); err == nil || os.IsTimeout(err) || resp.ProtoMajor != 2 {
		t.Errorf("got %s %s and then %v, want a stream of HTTP/2 that is broken off", resp.Proto, resp.Status, err)
	}
}

func TestSignInLeavesAnAllowlistOfTheOtherSchemeInForce(t *testing.T) {
	e := startClosedEdge(t, echo, signInToShop)
	broad, admin := e.config.Routes[0], e.config.Routes[0]
	broad.HTTP = false
	admin.Name, admin.Rule, admin.HTTPS = "admin", "Host(`a.test`) && PathPrefix(`/admin`)", false
	admin.Middlewares = []httproute.Middleware{{IPAllowList: &httproute.IPAllowList{}}}
	e.config.Routes = []httproute.Route{admin, broad}
	e.apply()

	e.ask("GET https://a.test/\nAuthorization: "+bearer("vera's"), "200 OK")
	e.ask("GET https://a.test/admin\nAuthorization: "+bearer("vera's"), "403 Forbidden")

	// A sign-in for a part of an open site applies to both schemes too.
	admin.Middlewares = nil
	broad.Access, broad.Blocked = httproute.Access{}, false
	e.config.Routes = []httproute.Route{admin, broad}
	e.apply()
	e.ask("GET https://a.test/admin", "401 Unauthorized")
}

func TestMaintenance(t *testing.T) {
	e := startClosedEdge(t, echo, shopMaintenance)
	closed := []string{"503 Service Unavailable", "Retry-After: 60", "Cache-Control: no-store", "Down for maintenance"}

	e.ask("POST http://a.test/", append(closed, "!Sign in")...)
	e.ask("GET https://a.test/\nAuthorization: "+bearer("vera's"), closed...)
	if got := e.Counts().Tallies; len(got) > 0 {
		t.Errorf("got the counts %+v, want none that could raise an alert", got)
	}

	link := findText(`href="([^"]*)"`, e.ask("GET https://a.test/cart"+navigates, closed...))
	flow, back := e.beginSignIn("vera", "https://a.test"+link)
	e.ask("GET "+back+flow, "403 Forbidden")
	flow, back = e.beginSignIn("anna", "https://a.test"+link)
	cookie := findText(`Set-Cookie: (\S*signin=[^;]*)`, e.ask("GET "+back+flow, "Location: https://a.test/cart"))

	e.ask("GET https://a.test/\nCookie: "+cookie, "200 OK", "Cache-Control: private", "!X-Forwarded-User")
	e.ask("GET https://a.test/\nAuthorization: "+bearer("anna's"), "200 OK", "!> Authorization")

	own := httproute.Maintenance{Page: "Back soon", Allow: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}}
	e.config.Maintenance = map[string]httproute.Maintenance{"shop": own}
	e.apply()
	e.ask("GET https://a.test/\nX-Forwarded-For: 127.0.0.1", "503 Service Unavailable", "\n\nBack soon")
	e.expect("GET /", "200 OK")

	// A listed address does not spare the sign-in, and a stranger does not see the page.
	e.config.Routes[0].Access = httproute.Access{SignIn: true, Stack: "shop", Maintenance: "shop"}
	e.apply()
	e.expect("GET /", "302 Found")
	e.ask("GET https://a.test/", "401 Unauthorized")
	e.ask("GET https://a.test/"+e.signIn("vera", "https://a.test/"), "Back soon")
	e.ask("GET https://a.test/\nCookie: "+cookie, "> X-Forwarded-User: anna")
}

func TestRestoreShowsTheMaintenancePage(t *testing.T) {
	e := startEdge(t, echo)
	e.config.Services = map[string]httproute.Service{"web": {ID: "1", Stack: "shop"}}
	e.config.Maintenance = map[string]httproute.Maintenance{"shop": {Page: "Back soon", RetryAfter: time.Minute}}
	e.apply()
	e.expect("GET /", "200 OK")

	e.config.Backends = map[string][]netip.Addr{"web": nil}
	e.apply()
	e.expect("GET /", "503 Service Unavailable", "Retry-After: 60", "Back soon")
	for _, tally := range e.Counts().Tallies {
		if tally.Statuses[4] > 0 {
			t.Errorf("got the counts %+v, want no server error", tally)
		}
	}
}

func TestOrdinaryCookiesPassUntouched(t *testing.T) {
	startEdge(t, echo).expect("GET /\nCookie: shoal_a=1;b=2", "> Cookie: shoal_a=1;b=2\n")
}
