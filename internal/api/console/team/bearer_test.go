package team

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// newAPIWorld returns a world whose listener has an API, a registry and hooks, all served by serveTestAPI.
func newAPIWorld(t *testing.T) *world {
	w := newWorld(t)
	w.server.cfg.NodeID = "self"
	w.server.cfg.API = http.HandlerFunc(serveTestAPI)
	w.server.cfg.Registry = w.server.cfg.API
	w.server.cfg.Hooks = w.server.cfg.API
	w.spec.Port++ // the listener takes its handlers when it opens
	w.must(w.serve())
	return w
}

// serveTestAPI names the person and the headers that must not arrive as sent. It holds a stream, an upload and a
// hijacked connection open, and only the stream heeds its context.
func serveTestAPI(w http.ResponseWriter, r *http.Request) {
	who, _ := roles.PersonFrom(r.Context())
	relayed, _ := roles.PersonFrom(roles.AdoptHeader(r, nil).Context())
	greeting := fmt.Sprintln("API", who, "relayed", relayed.Name, "secrets", r.Header["Authorization"], r.Cookies())

	controller := http.NewResponseController(w)
	if r.URL.Path == "/exec/1/start" {
		conn, _, _ := controller.Hijack()
		defer conn.Close()

		fmt.Fprint(conn, "HTTP/1.1 200 OK\r\n\r\n", greeting)
		_, _ = io.Copy(io.Discard, conn)
		return
	}

	_ = controller.EnableFullDuplex()
	fmt.Fprint(w, greeting)
	switch r.URL.Path {
	case "/events":
		_ = controller.Flush()
		<-r.Context().Done()
	case "/build":
		_ = controller.Flush()
		_, _ = io.Copy(io.Discard, r.Body)
	}
}

func (w *world) createToken(name string, grants ...string) cluster.Token {
	w.t.Helper()
	token := cluster.NewToken(nil, "")
	request := cluster.TokenRequest{Name: name, Roles: grants, SessionID: token.SessionID()}
	request.Lifetime = time.Hour
	w.must(w.CreateToken(roles.WithPerson(w.t.Context(), roles.Admin("root", "socket")), request))
	return token
}

func (w *world) put(records ...cluster.Object) {
	w.t.Helper()
	_, err := w.store.Update(w.t.Context(), func(tx *store.Tx) error {
		for _, o := range records {
			tx.Write(store.PutBoth(o))
		}
		return nil
	})
	w.must(err)
}

func (b *browser) requestWith(token cluster.Token, method, path string) *http.Request {
	r := b.request(method, path, nil)
	r.Header.Set("Authorization", "Bearer "+token.Text())
	return r
}

func (b *browser) getWith(token cluster.Token, path string) string {
	return b.send(b.requestWith(token, "GET", path))
}

func (b *browser) transport() *http.Transport { return b.client.Transport.(*http.Transport) }

func TestEachCredentialOpensOnlyItsDoors(t *testing.T) {
	b := newAPIWorld(t).signedIn()
	token := b.createToken("CI", "operator:shop")
	bearer := "Bearer " + token.Text()
	const served = "200 API {token:ci token [operator:shop]} relayed token:ci secrets [] []"

	cookie := b.client.Jar.Cookies(b.request("GET", "/", nil).URL)[0].Value
	b.client.Jar = nil
	basic := httptest.NewRequest("GET", "/", nil)
	basic.SetBasicAuth("anybody", token.Text())
	password := basic.Header.Get("Authorization")

	for _, c := range []struct{ request, authorization, header, want string }{
		{"GET /v1.44/services", bearer, "", served},
		{"POST /auth", bearer, "", served},
		{"GET /services", "bearer " + token.Text(), "Cookie: a=b", served},
		{"GET /services", bearer, "Shoal-Person: name=root&grant=admin", served},
		{"GET /v2/", bearer, "", served},
		{"GET /v2/", password, "", served},
		{"POST /hooks/shop", "", "Shoal-Person: name=root&grant=admin", "200 API {  []} relayed  secrets"},

		{"GET /services", "", "", "needs a token"},
		{"GET /services", password, "", "needs a token"},
		{"GET /services?token=" + token.Text() + "&access_token=" + token.Text(), "", "", "needs a token"},
		{"GET /services", "", "Cookie: " + sessionCookie + "=" + cookie, "needs a token"},
		{"GET /services", "Bearer " + cookie, "", "401 "},
		{"GET /services", "Bearer " + cluster.Token{Secret: cookie}.Text(), "", "401 "},
		{"GET /services", bearer[:len(bearer)-2], "", "incomplete"},
		{"GET /services", "Bearer " + cluster.NewToken(nil, "").Text(), "", "was removed"},
		{"GET /v2/", "", "", `401 {"errors":[{"code":"UNAUTHORIZED"`},
		{"GET /api/x", bearer, "", "not signed in"},
		{"GET /api/x", "", "Cookie: " + sessionCookie + "=" + token.Secret, "not signed in"},
		{"GET /api/x", "", "Cookie: " + sessionCookie + "=" + token.Text(), "not signed in"},

		{"GET /services", bearer, "Origin: https://other.test", "browsers may not"},
		{"GET /v2/", password, "Sec-Fetch-Site: cross-site", "browsers may not"},
		{"OPTIONS /services", "", "Origin: https://other.test", "403 "},
	} {
		method, path, _ := strings.Cut(c.request, " ")
		r := b.request(method, path, nil)
		r.Header.Set("Authorization", c.authorization)
		if name, value, ok := strings.Cut(c.header, ": "); ok {
			r.Header.Set(name, value)
		}

		if got := b.send(r); !strings.Contains(got, c.want) {
			t.Errorf("%s with %.12q and %.30q: got %s, want %q", c.request, c.authorization, c.header, got, c.want)
		}
	}
}

// openAll opens a stream and an upload by HTTP/1.1 and by HTTP/2, and a hijacked connection. The function that it
// returns waits for their ends, none of which may look like a success.
func (w *world) openAll(token cluster.Token) (waitForEnds func()) {
	bodies := map[string]io.Reader{}
	for _, c := range []struct {
		method, path string
		major        int
	}{
		{"GET", "/events", 1}, {"GET", "/events", 2}, {"POST", "/build", 1}, {"POST", "/build", 2},
		{"POST", "/exec/1/start", 1},
	} {
		b := w.newBrowser()
		b.transport().ForceAttemptHTTP2 = c.major == 2
		r := b.requestWith(token, c.method, c.path)
		if c.path == "/build" {
			archive, sender := io.Pipe()
			w.t.Cleanup(func() { sender.Close() })
			r.Body = archive
		}

		resp, err := b.client.Do(r)
		w.must(err)
		w.t.Cleanup(func() { resp.Body.Close() })
		w.want(fmt.Sprint(resp.StatusCode, " HTTP/", resp.ProtoMajor), fmt.Sprint("200 HTTP/", c.major))

		body := bufio.NewReader(resp.Body)
		_, err = body.ReadString('\n')
		w.must(err)
		bodies[c.path+" by "+resp.Proto] = body
	}

	return func() {
		for name, body := range bodies {
			_, err := io.ReadAll(body)
			if isTimeout(err) || err == nil && !strings.HasPrefix(name, "/exec") { // a raw stream has no end mark
				w.t.Errorf("%s: got the end %v, want a broken connection", name, err)
			}
		}
	}
}

func isTimeout(err error) bool { return (&url.Error{Err: err}).Timeout() }

func TestOpenRequestsEndWithTheirToken(t *testing.T) {
	ctx := t.Context()
	for name, c := range map[string]struct {
		change func(*world)
		after  string // or "" if the port is closed
	}{
		"rm":     {func(w *world) { w.must(w.RemoveToken(ctx, "ci")) }, "was removed"},
		"expiry": {(*world).passOneDay, "the token expired on"},
		"grant":  {func(w *world) { w.must(w.GrantRoles(ctx, account("token:ci", "viewer"))) }, "[viewer]"},
		"stop":   {func(w *world) { w.must(w.StopConsole(ctx)) }, ""},
		"no leader": {func(w *world) {
			w.noLeader.Store(true)
			w.server.replica.confirmed.Store(new(time.Now().Add(-maxReplicaAge)))
		}, "503 "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newAPIWorld(t)
			token := w.createToken("ci", "operator:shop")
			waitForEnds := w.openAll(token)

			c.change(w)
			waitForEnds()
			if c.after != "" {
				w.want(w.newBrowser().getWith(token, "/services"), c.after)
			}
		})
	}
}

func TestARestartedManagerBelievesNoTokenWithoutALeader(t *testing.T) {
	b := newAPIWorld(t).newBrowser()
	token := b.createToken("ci", "viewer")
	b.noLeader.Store(true)
	b.want(b.getWith(token, "/services"), "has no leader")

	b.noLeader.Store(false)
	for b.server.replica.catchUp(t.Context()) != nil { // in an outage it waits only briefly
	}
	b.want(b.getWith(token, "/services"), "200 ")
	b.noLeader.Store(true)
	b.want(b.getWith(token, "/services"), "200 ") // as in an election
}

func TestAnOlderConsoleServesNoAPIUntilItIsServedAgain(t *testing.T) {
	b := newAPIWorld(t).newBrowser()
	token := b.createToken("ci", "viewer")
	older := *b.store.Snapshot().Console()
	older.ServesAPI = false
	b.put(&older)

	const wayOut = "run 'shoal console serve' again"
	for _, path := range []string{"/services", "/v2/", "/hooks/shop"} {
		b.want(b.getWith(token, path), wayOut)
	}
	request := cluster.TokenRequest{Name: "new", SessionID: cluster.HashToken("new"), Lifetime: time.Hour}
	b.want(b.CreateToken(t.Context(), request), wayOut)

	b.must(b.serve())
	b.want(b.getWith(token, "/services"), "200 ")
}

func TestTokensAreManaged(t *testing.T) {
	b, ctx := newAPIWorld(t).newBrowser(), t.Context()
	token := b.createToken("ci", "viewer")
	tokens, err := b.Tokens(ctx)
	b.must(err)
	b.want(fmt.Sprintf("%+v", tokens), "[{Name:ci Grants:[viewer] ")
	b.want(tokens[0].CreatedBy, "root")

	before := b.store.Index()
	create := func(ctx context.Context, name, role, secret string, lifetime time.Duration) error {
		request := cluster.TokenRequest{Name: name, Roles: []string{role}, SessionID: cluster.HashToken(secret)}
		request.Lifetime = lifetime
		return b.CreateToken(ctx, request)
	}
	operator := roles.WithPerson(ctx, roles.Person{Name: "anna", Grants: []cluster.Grant{"operator"}})
	b.want(create(ctx, "CI", "admin", "a", time.Hour), "token ci exists already")
	b.want(create(ctx, "a b", "admin", "a", time.Hour), "invalid name")
	b.want(create(ctx, "a", "", "a", time.Hour), "needs a role")
	b.want(create(ctx, "a", "admin", "", time.Hour), "invalid session ID")
	b.want(create(ctx, "a", "admin", token.Secret, time.Hour), "is in use")
	b.want(create(ctx, "a", "admin", "a", 0), "a year at most")
	b.want(create(ctx, "a", "admin", "a", cluster.MaxTokenLifetime+1), "a year at most")
	b.want(create(operator, "a", "operator", "a", time.Hour), "anna may not")
	b.want(b.RemoveToken(operator, "ci"), "anna may not")
	b.want(b.RemoveToken(ctx, "other"), "no such token: other")
	b.want(b.GrantRoles(ctx, account("token:other", "admin")), "no such token")
	b.want(b.CreateUser(ctx, account("token:ci", "admin")), "has no password")
	b.want(b.ResetUser(ctx, account("token:ci")), "has no password")
	b.want(b.EndSessions(ctx, account("token:ci")), "shoal token rm ci")
	_, err = b.Tokens(operator)
	b.want(err, "anna may not")
	if b.store.Index() != before {
		t.Error("something was written")
	}

	b.spec.Host = "::1"
	b.must(b.serve())
	b.want(b.getWith(token, "/services"), "200 ")

	b.must(b.StopConsole(ctx))
	b.want(create(ctx, "a", "admin", "a", time.Hour), "shoal console serve --self-signed")
	if snap := b.store.Snapshot(); snap.Count(cluster.KindAccount)+snap.Count(cluster.KindSession) > 0 {
		t.Error("a token has outlived the console")
	}
}

func TestSelfSignedListener(t *testing.T) {
	w, ctx := newAPIWorld(t), t.Context()
	manager := func(id, addr string) *cluster.Node {
		n := &cluster.Node{Node: swarm.Node{ID: id, ManagerStatus: &swarm.ManagerStatus{Addr: addr + ":2377"}}}
		n.Level = cluster.Level
		return n
	}
	self := manager("self", "192.0.2.1")
	self.Addrs = []netip.Addr{netip.MustParseAddr("2001:db8::1")}
	w.put(self, manager("two", "192.0.2.2"))

	w.spec = cluster.ConsoleSpec{Host: "ops.test", Port: 443, SelfSigned: true}
	w.must(w.serve())
	team, err := w.Team(ctx)
	w.must(err)
	w.want(fmt.Sprint(team.Addresses, team.Problems, team.Ordering), "[ops.test:443 192.0.2.1:443 192.0.2.2:443] [] false")

	// Whatever the URL says, a browser of the tests dials the listener on loopback.
	b := w.newBrowser()
	b.transport().TLSClientConfig.RootCAs = x509.NewCertPool()
	b.transport().TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(team.CACert))
	for _, host := range []string{"ops.test", "192.0.2.1", "[2001:db8::1]"} {
		resp, err := b.client.Get("https://" + host)
		w.must(err)
		resp.Body.Close()
		w.want(fmt.Sprint(resp.StatusCode, resp.Header["Strict-Transport-Security"]), "200 []")
		w.want(cluster.PinOf(resp.TLS.PeerCertificates[1].Raw), team.Pin)
	}
	_, err = b.client.Get("https://192.0.2.2")
	w.want(err, "not 192.0.2.2")

	rebound := b.request("GET", "/", nil)
	rebound.Host = "other.test"
	w.want(b.send(rebound), "this console is at https://ops.test")

	w.spec.Host = "203.0.113.7"
	w.must(w.serve())
	w.want(b.get("/"), "200 ")

	w.must(w.StopConsole(ctx))
	w.must(w.serve())
	if pin := w.store.Snapshot().ConsolePin(); pin == team.Pin || pin == "" {
		t.Errorf("after a stop, got the pin %q, want a new one", pin)
	}
}

func TestSelfSignedCertificateIsRenewed(t *testing.T) {
	w := newWorld(t)
	w.spec = cluster.ConsoleSpec{Host: "ops.test", SelfSigned: true}
	w.must(w.serve())

	var cache certificateCache
	signAt := func(days int) *tls.Certificate {
		cert, err := cache.sign(w.store.Snapshot().Console().CA, []string{"ops.test"}, time.Now().AddDate(0, 0, days))
		w.must(err)
		return cert
	}

	first := signAt(0)
	kept, renewed, setBack := signAt(300), signAt(340), signAt(0)
	if kept != first || renewed == first || setBack == renewed {
		t.Errorf("kept: %t, renewed: %t, replaced after the clock was set back: %t, want all",
			kept == first, renewed != first, setBack != renewed)
	}
}

func TestOnlyAnAdminEndsAToken(t *testing.T) {
	b := newAPIWorld(t).newBrowser()
	token := b.createToken("ci", "viewer")
	_, response := b.askForBearer("/auth/revoke", claims{"Token": token.Text()})
	b.want(response, "shoal token rm")
	b.want(b.getWith(token, "/services"), "200 ")
}
