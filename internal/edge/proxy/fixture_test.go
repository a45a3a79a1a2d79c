package proxy

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
)

var (
	loopback = netip.MustParseAddr("127.0.0.1")
	insecure = &tls.Config{InsecureSkipVerify: true}
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// testEdge is a proxy on loopback with one route to one task.
type testEdge struct {
	*Proxy
	t      testing.TB
	config httproute.Config
	plain  string
	secure string
	quic   string
}

// echo responds with the request's line and headers, each after "> ", and its body.
func echo(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	fmt.Fprintf(w, "> %s %s\n> Host: %s\n", r.Method, r.RequestURI, r.Host)
	for name, values := range r.Header {
		fmt.Fprintf(w, "> %s: %s\n", name, strings.Join(values, "|"))
	}
	w.Write(body)
}

func startTask(t testing.TB, handler http.HandlerFunc) (port uint16) {
	task := httptest.NewUnstartedServer(handler)
	task.Config.Protocols = new(http.Protocols)
	task.Config.Protocols.SetHTTP1(true)
	task.Config.Protocols.SetUnencryptedHTTP2(true)
	task.Start()
	t.Cleanup(task.Close)
	return netip.MustParseAddrPort(task.Listener.Addr().String()).Port()
}

func startEdge(t testing.TB, task http.HandlerFunc, middlewares ...httproute.Middleware) *testEdge {
	plain, secure := must(net.Listen("tcp", "127.0.0.1:0")), must(net.Listen("tcp", "127.0.0.1:0"))
	udp := must(net.ListenPacket("udp", "127.0.0.1:0"))
	context.AfterFunc(t.Context(), func() { udp.Close() })

	e := &testEdge{Proxy: New(slog.New(slog.DiscardHandler)), t: t}
	e.bodies.dir = t.TempDir()
	e.plain, e.secure, e.quic = plain.Addr().String(), secure.Addr().String(), udp.LocalAddr().String()
	e.config.Backends = map[string][]netip.Addr{"web": {loopback}}
	e.config.Routes = []httproute.Route{{
		Name:        "web",
		Rule:        "PathPrefix(`/`)",
		HTTP:        true,
		HTTPS:       true,
		Middlewares: middlewares,
		Upstream:    httproute.Upstream{Services: []string{"web"}, Port: startTask(t, task), Scheme: "http"},
	}}
	e.apply()

	go e.ServeTCP(t.Context(), plain, secure)
	go e.ServeQUIC(t.Context(), udp.(*net.UDPConn))
	return e
}

func (e *testEdge) apply() {
	c := e.config // tests change it in place
	c.Routes, c.Certificates = slices.Clone(c.Routes), maps.Clone(c.Certificates)
	if err := e.Configure(&c); err != nil {
		e.t.Fatal(err)
	}
}

// sendRaw sends text, with CRLF for LF, and returns everything up to the end of the connection.
func (e *testEdge) sendRaw(text string) string {
	conn := must(net.Dial("tcp", e.plain))
	defer conn.Close()

	conn.SetDeadline(time.Now().Add(time.Minute))
	io.WriteString(conn, strings.ReplaceAll(text, "\n", "\r\n"))
	response, _ := io.ReadAll(conn)
	return strings.ReplaceAll(string(response), "\r\n", "\n")
}

// expect sends "METHOD TARGET" with any further lines as headers, checks the response and returns it.
func (e *testEdge) expect(request string, want ...string) string {
	e.t.Helper()
	line, headers, _ := strings.Cut(request+"\n", "\n")
	got := e.sendRaw(line + " HTTP/1.1\nHost: a.test\nConnection: close\n" + headers + "\n")
	checkText(e.t, request, got, want...)
	return got
}

// checkText checks that got contains each of want, or lacks it if it starts with "!".
func checkText(t testing.TB, what, got string, want ...string) {
	t.Helper()
	for _, w := range want {
		if text, absent := strings.CutPrefix(w, "!"); strings.Contains(got, text) == absent {
			t.Errorf("%.200q: want %q in\n%.1000s", what, w, got)
		}
	}
}
