package team

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/edge/owncert/certtest"
)

const password = "crème brûlée for two"

// world is a manager that serves a team on loopback, and an OIDC provider.
type world struct {
	*control.Control
	t         *testing.T
	store     *store.Store
	server    *Server
	spec      cluster.ConsoleSpec
	provider  *fakeProvider
	addr      atomic.Value // of the latest listener
	portTaken atomic.Bool
	noLeader  atomic.Bool
}

func newWorld(t *testing.T) *world {
	w := &world{Control: control.New(nil), t: t, store: store.New()}
	w.provider = newFakeProvider(t)
	store.NewLocal(w.store)
	create := store.Create(&cluster.Swarm{Level: cluster.Level})
	_, _, err := w.store.Propose(t.Context(), []store.Group{{Changes: []store.Change{create}}})
	w.must(err)

	barrier := func(context.Context) error {
		if w.noLeader.Load() {
			return errors.New("no leader")
		}
		return nil
	}
	w.Activate(&control.Manager{Store: w.store, ReadBarrier: barrier})
	w.server = New(Config{
		Store:       w.store,
		ReadBarrier: barrier,
		SignIn:      w.SignIn,
		SignOut:     func(ctx context.Context, id string) error { return w.EndSessions(ctx, account(id)) },
		RecordEvent: func(ctx context.Context, e audit.Limited) { w.must(w.RecordEvent(ctx, e)) },
		Console:     http.HandlerFunc(echoPerson),
		Listen:      w.listen,
		Log:         slog.New(slog.DiscardHandler),
	})

	var running sync.WaitGroup
	running.Go(func() { _ = w.server.Run(t.Context()) })
	t.Cleanup(running.Wait)

	w.createSecret("tls", "\uFEFF"+strings.ReplaceAll(keyPairOf(w.provider.Server), "\n", "\r\n"))
	w.spec = cluster.ConsoleSpec{Host: "127.0.0.1", Port: 8443, CertSecret: "tls"}
	w.must(w.serve())
	return w
}

func certificateOf(s *httptest.Server) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
}

func keyPairOf(s *httptest.Server) string {
	key, _ := x509.MarshalPKCS8PrivateKey(s.TLS.Certificates[0].PrivateKey)
	return certificateOf(s) + string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
}

func echoPerson(w http.ResponseWriter, r *http.Request) {
	who, _ := roles.PersonFrom(r.Context())
	fmt.Fprint(w, who)
	if r.URL.Path == "/api/stream" {
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}
}

func account(name string, grants ...string) cluster.AccountRequest {
	return cluster.AccountRequest{Name: name, Roles: grants, Invitation: cluster.HashToken("key of " + name)}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) want(got any, text string) {
	w.t.Helper()
	if !strings.Contains(fmt.Sprint(got), text) {
		w.t.Errorf("got %v, want %q", got, text)
	}
}

func (w *world) listen(string) (net.Listener, error) {
	if w.portTaken.Load() {
		return nil, errors.New("address already in use")
	}

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err == nil {
		w.addr.Store(l.Addr().String())
	}
	return l, err
}

func (w *world) serve() error {
	return errors.Join(w.ServeConsole(w.t.Context(), w.spec), w.server.Check(w.t.Context()))
}

func (w *world) createSecret(name, data string) {
	spec := swarm.SecretSpec{Annotations: swarm.Annotations{Name: name}, Data: []byte(data)}
	_, err := w.CreateSecret(w.t.Context(), spec)
	w.must(err)
}

func (w *world) passOneDay() {
	w.store.SetClock(func() time.Time { return time.Now().Add(25 * time.Hour) })
}

type browser struct {
	*world
	client *http.Client
}

func (w *world) newBrowser() *browser {
	roots := x509.NewCertPool()
	roots.AddCert(w.provider.Certificate())
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	transport.DialContext = func(_ context.Context, network, addr string) (net.Conn, error) {
		if addr != w.provider.Listener.Addr().String() {
			addr = w.addr.Load().(string)
		}
		return net.Dial(network, addr)
	}
	w.t.Cleanup(transport.CloseIdleConnections)

	jar, _ := cookiejar.New(nil)
	return &browser{w, &http.Client{Transport: transport, Jar: jar, Timeout: time.Minute}}
}

// signedIn creates anna and returns a browser with her session, without the cost of a password.
func (w *world) signedIn() *browser {
	b := w.newBrowser()
	w.must(w.CreateUser(w.t.Context(), account("anna", "operator:shop")))
	a, _ := store.Get[*cluster.Account](w.store.Snapshot(), "anna")

	response, request := httptest.NewRecorder(), b.request("GET", "/", nil)
	w.must(w.server.startSession(response, request, signInAs(a)))
	w.want(response.Header().Get("Set-Cookie"), "; Path=/; Max-Age=86400; HttpOnly; Secure; SameSite=Lax")
	b.client.Jar.SetCookies(request.URL, response.Result().Cookies())
	return b
}

func (b *browser) request(method, path string, body []byte) *http.Request {
	r, err := http.NewRequest(method, b.spec.Origin()+path, bytes.NewReader(body))
	b.must(err)
	return r
}

// send returns the status and the body.
func (b *browser) send(r *http.Request) string {
	resp, err := b.client.Do(r)
	b.must(err)
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	b.must(err)
	return fmt.Sprintf("%d %s", resp.StatusCode, body)
}

func (b *browser) get(path string) string { return b.send(b.request("GET", path, nil)) }

func (b *browser) post(path string, form wire.SignInForm) string {
	body, _ := json.Marshal(form)
	return b.send(b.request("POST", path, body))
}

func TestPasswordIsChosenChangedAndReset(t *testing.T) {
	b := newWorld(t).newBrowser()
	b.want(b.get("/auth/options"), `"Password":false`)
	b.must(b.CreateUser(t.Context(), account("Anna", "Operator:shop, viewer")))
	const key = "key of Anna"

	b.want(b.get("/api/x"), "401 ")
	b.want(b.post("/auth/password", wire.SignInForm{Name: "anna"}), "403 ")
	b.want(b.post("/auth/invitation", wire.SignInForm{Key: key}), `"anna"`)
	b.want(b.post("/auth/accept", wire.SignInForm{Key: key, Password: "short"}), "has 5 characters and needs 15")
	b.want(b.post("/auth/accept", wire.SignInForm{Key: key, Password: password}), "200 ")
	b.want(b.get("/api/x"), "{anna password [operator:shop viewer]}")
	b.want(b.post("/auth/accept", wire.SignInForm{Key: key, Password: password}), "was used")
	b.want(b.post("/auth/accept", wire.SignInForm{Password: password}), "was used")

	first := b
	b = b.newBrowser()
	decomposed := strings.Replace(password, "è", "e\u0300", 1)
	const changed = "a shoal of herring"
	b.want(b.post("/auth/password", wire.SignInForm{Name: "anna", Password: changed, NewPassword: changed}), "403 ")
	b.want(b.post("/auth/password", wire.SignInForm{Name: "ANNA ", Password: decomposed, NewPassword: changed}), "200 ")
	b.want(first.get("/api/x"), "401 ")
	b.want(first.post("/auth/password", wire.SignInForm{Name: "anna", Password: changed}), "200 ")
	b.want(b.get("/api/x"), "200 ")

	b.must(b.ResetUser(t.Context(), account("Anna")))
	b.want(b.post("/auth/password", wire.SignInForm{Name: "anna", Password: changed}), "403 ")
	b.passOneDay()
	b.want(b.post("/auth/invitation", wire.SignInForm{Key: key}), "has expired")
}

func TestStreamsEndWithTheSessionOrItsRoles(t *testing.T) {
	ctx := t.Context()
	for name, c := range map[string]struct {
		change func(*browser)
		after  string
	}{
		"sign out": {func(b *browser) { b.post("/auth/logout", wire.SignInForm{}) }, "401 "},
		"logout":   {func(b *browser) { b.must(b.EndSessions(ctx, account("Anna"))) }, "401 "},
		"reset":    {func(b *browser) { b.must(b.ResetUser(ctx, account("anna"))) }, "401 "},
		"remove":   {func(b *browser) { b.must(b.RemoveAccount(ctx, account("anna"))) }, "401 "},
		"grant":    {func(b *browser) { b.must(b.GrantRoles(ctx, account("anna", "viewer"))) }, "[viewer]"},
	} {
		t.Run(name, func(t *testing.T) {
			b := newWorld(t).signedIn()
			stream, err := b.client.Do(b.request("GET", "/api/stream", nil))
			b.must(err)
			defer stream.Body.Close()

			c.change(b)
			body, err := io.ReadAll(stream.Body)
			b.must(err)
			b.want(string(body), "operator:shop")
			b.want(b.get("/api/x"), c.after)
		})
	}
}

func TestSessionsAreLimitedInTimeAndNumber(t *testing.T) {
	b := newWorld(t).signedIn()
	b.passOneDay()
	b.want(b.get("/api/x"), "401 ")

	var signIn cluster.SignIn
	for range 25 {
		a, _ := store.Get[*cluster.Account](b.store.Snapshot(), "anna")
		signIn = signInAs(a)
		signIn.Session.ID = rand.Text()
		b.must(b.SignIn(t.Context(), signIn))
	}
	b.want(b.store.Snapshot().Count(cluster.KindSession), "20")

	b.must(b.ResetUser(t.Context(), account("anna")))
	b.want(b.SignIn(t.Context(), signIn), "changed meanwhile")
}

func TestOtherOriginsAndHostsAreRefused(t *testing.T) {
	b := newWorld(t).signedIn()
	for _, c := range []struct{ method, path, header, value, want string }{
		{"POST", "/api/x", "Origin", b.spec.Origin(), "200 {anna"},
		{"GET", "/", "Sec-Fetch-Site", "cross-site", "200 {  []}"},
		{"GET", "/api/x", "Shoal-Person", "name=root&grant=admin", "200 {anna"},
		{"GET", "/api/shell", "Origin", "https://127.0.0.1:9000", "own page"},
		{"GET", "/api/x", "Sec-Fetch-Site", "same-site", "own page"},
		{"POST", "/api/x", "Origin", "null", "own page"},
		{"POST", "/auth/password", "Sec-Fetch-Site", "cross-site", "own page"},
		{"GET", "/", "Host", "other.test:8443", "this console is at"},
	} {
		r := b.request(c.method, c.path, nil)
		r.Header.Set(c.header, c.value)
		r.Host = r.Header.Get("Host")
		b.want(b.send(r), c.want)
	}
}

func TestListenerFollowsTheSettings(t *testing.T) {
	b := newWorld(t).signedIn()
	b.portTaken.Store(true)
	b.spec.Port = 9443
	b.want(b.serve(), "already in use")

	b.portTaken.Store(false)
	b.must(b.serve())
	b.want(b.get("/api/x"), "200 ")

	b.must(b.StopConsole(t.Context()))
	b.must(b.server.Check(t.Context()))
	b.must(b.serve())
	b.client.CloseIdleConnections()
	b.want(b.get("/api/x"), "401 ")
}

func TestMistakesChangeNothing(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	w.createSecret("keyless", certificateOf(w.provider.Server))
	w.must(w.CreateUser(ctx, account("anna", "admin")))
	before := w.store.Index()

	for want, spec := range map[string]cluster.ConsoleSpec{
		"in use by the swarm": {Host: "127.0.0.1", CertSecret: "tls", Port: 2377},
		"not a URL":           {Host: "https://c.test"},
		"shoal edge enable":   {Host: "c.test"},
		"not found":           {Host: "c.test", CertSecret: "missing"},
		"not c.test":          {Host: "c.test", CertSecret: "tls"},
		"has no private key":  {Host: "127.0.0.1", CertSecret: "keyless"},
		"https:// URL":        {Host: "c.test", OIDC: cluster.OIDCSpec{Issuer: "http://id.test"}},
	} {
		w.want(w.ServeConsole(ctx, spec), want)
	}

	_, err := w.RotateSecret(ctx, "tls", []byte("garbage"))
	w.want(err, "must hold the certificate chain")
	w.want(w.RemoveSecret(ctx, "tls"), "in use by the console")
	w.want(w.CreateUser(ctx, account("ANNA", "viewer")), "user reset anna")
	w.want(w.CreateUser(ctx, account("bo b", "viewer")), "invalid name")
	w.want(w.CreateUser(ctx, account("bob", "admin:shop")), "whole swarm")
	w.want(w.CreateUser(ctx, account("bob", "operator: shop")), "after the colon")
	w.want(w.CreateUser(ctx, account("bob", "viewer:a,b")), `invalid role "b"`)
	w.want(w.CreateUser(ctx, account("group:ops", "viewer")), "has no password")
	w.want(w.GrantRoles(ctx, account("bob@example.test", "viewer")), "mail:ADDRESS")
	w.want(w.GrantRoles(ctx, account("mail:*@example.test", "viewer")), "invalid name")
	w.want(w.EndSessions(ctx, account("ana")), "not found")

	if w.store.Index() != before {
		t.Error("something was written")
	}
}

func TestTheCertificateIsReadLikeTheEdges(t *testing.T) {
	b := newWorld(t).signedIn()
	issuer, _ := certtest.New(t, 30, "ca.test")
	joined := strings.TrimSpace(issuer) + keyPairOf(b.provider.Server)

	_, err := b.RotateSecret(t.Context(), "tls", []byte(joined))
	b.must(err)
	b.client.CloseIdleConnections()
	b.want(b.get("/api/x"), "200 ")
}

func TestAnotherHostNameEndsSessions(t *testing.T) {
	b := newWorld(t).signedIn()
	b.spec.Host = "::1"
	b.must(b.serve())
	b.want(b.store.Snapshot().Count(cluster.KindSession), "0")
}

func TestAttemptsDuringAnOutageLockNobodyOut(t *testing.T) {
	b := newWorld(t).newBrowser()
	b.noLeader.Store(true)
	for range 2 * freeUserFailures {
		b.want(b.post("/auth/password", wire.SignInForm{Name: "anna", Password: password}), "has no leader")
	}
}
