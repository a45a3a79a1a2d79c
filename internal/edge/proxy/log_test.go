package proxy

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/edge/accesslog"
)

// logText is an [accesslog.Store] that puts SERVICE@STACK before each line.
type logText struct{ strings.Builder }

func (l *logText) AppendAccess(service, stack string, lines iter.Seq2[time.Time, []byte]) error {
	for _, line := range lines {
		fmt.Fprintf(l, "%s@%s %s", service, stack, line)
	}
	return nil
}

func (e *testEdge) logAs(mode httproute.LogMode) {
	e.config.AccessLog = httproute.LogAll
	e.config.Services = map[string]httproute.Service{"web": {ID: "s", Stack: "shop", AccessLog: mode}}
	e.config.Tasks = map[netip.Addr]httproute.Task{loopback: {ID: "t", Name: "web.2"}}
	e.apply()
}

// takeLog returns the lines since the last call. A request whose connection has ended has its line.
func (e *testEdge) takeLog() string {
	ctx, cancel := context.WithCancel(e.t.Context())
	cancel()

	var sent bytes.Buffer
	var text logText
	must(0, e.SendLog(ctx, &sent))
	must(0, accesslog.Receive(&sent, &text, slog.New(slog.DiscardHandler)))
	return text.String()
}

func TestTheRequestsID(t *testing.T) {
	e := startEdge(t, echo)
	e.logAs(httproute.LogAll)
	ids := regexp.MustCompile(`(?s)\nX-Request-Id: ([^\n]+)\n.*> X-Request-Id: ([^\n]+)\n.*"id":"([^"]+)"`)

	seen := map[string]bool{}
	for request, want := range map[string]string{
		"GET /":                                   "",
		"OPTIONS /":                               "",
		"GET /\nX-Request-Id: my id":              "my id",
		"GET /\nX-Request-Id: a\tb":               "",
		"GET /\nX-Request-Id: é":                  "",
		"GET /\nX-Request-Id: a\nX-Request-Id: b": "",
		"GET /\nX-Request-Id: a\nConnection: X-Request-Id": "a",
		"GET /\nX-Request-Id: " + strings.Repeat("x", 128): strings.Repeat("x", 128),
		"GET /\nX-Request-Id: " + strings.Repeat("x", 129): "",
	} {
		text := e.expect(request) + e.takeLog()
		m := ids.FindStringSubmatch(text)
		if m == nil || m[1] != m[2] || m[1] != m[3] || want != "" && m[1] != want ||
			want == "" && (len(m[1]) != 32 || seen[m[1]]) {
			t.Fatalf("%q: want the ID %q, or a new one, at both ends and in the log:\n%s", request, want, text)
		}
		seen[m[1]] = true
	}
}

func TestWhatIsLogged(t *testing.T) {
	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/own":
			w.Header().Set("X-Request-Id", "the-tasks")
		case "/fail":
			w.WriteHeader(http.StatusInternalServerError)
		case "/broken":
			w.Header().Set("Content-Length", "10")
			fmt.Fprint(w, "half")
			return
		case "/silent":
			panic(http.ErrAbortHandler)
		}
		echo(w, r)
	})
	e.config.Routes[0].Rule = "!Path(`/nowhere`)"
	e.logAs(httproute.LogAll)

	const trace = "4bf92f3577b34da6a3ce929d0e0e4736"
	const parent = "00-" + trace + "-00f067aa0ba902b7-01"
	for request, want := range map[string][]string{
		"GET /a%20b?token=secret\nCookie: secret\nUser-Agent: secret": {
			`web@shop {"status":200,"method":"GET","host":"a.test","path":"/a%20b","ms":`,
			`"task":"web.2","client":"127.0.0.0"`, "!secret", "!error", "!trace",
		},
		"GET /\ntraceparent: " + parent:     {`"trace":"` + trace + `"`},
		"GET /\ntraceparent: " + parent[1:]: {"!trace"},
		"GET /" + strings.Repeat("x", 2000): {`/` + strings.Repeat("x", 1023) + `"`},

		"GET /own":          {`"response_id":"the-tasks"`},
		"GET /fail":         {`"status":500`, "!error"},
		"GET /broken":       {`"status":200`, `"bytes":4,`, "broke off"},
		"GET /silent":       {`"status":502`, `"task":"web.2"`, "no valid response"},
		"GET /nowhere":      {`(edge)@ {"status":404`, "!task"},
		"CONNECT a.test:80": {`(edge)@ {"status":400,"method":"CONNECT"`, `"client":"127.0.0.0"`},
	} {
		e.expect(request)
		checkText(t, request, e.takeLog(), want...)
	}

	e.expect("GET /own", "\nX-Request-Id: the-tasks\n")
	e.expect("GET /\ntraceparent: "+parent, "> Traceparent: "+parent+"\n")
	e.expect("GET /", "!Traceparent")
	e.takeLog()

	for mode, want := range map[httproute.LogMode]int{httproute.LogErrors: 2, httproute.LogOff: 0, "": 0} {
		e.logAs(mode)
		for _, path := range []string{"/", "/fail", "/broken"} {
			e.expect("GET " + path)
		}
		if got := e.takeLog(); strings.Count(got, "\n") != want {
			t.Errorf("mode %q: got %s, want %d lines", mode, got, want)
		}
	}

	e.config.LogAddresses = true
	e.config.Backends = nil
	e.logAs(httproute.LogErrors)
	e.expect("GET /")
	checkText(t, "no task", e.takeLog(), `web@shop {"status":503`, `"client":"127.0.0.1"`, "no running, healthy task")
}

func TestAClientThatLeavesIsNoError(t *testing.T) {
	ctx, leave := context.WithCancel(t.Context())
	e := startEdge(t, func(_ http.ResponseWriter, r *http.Request) {
		leave()
		<-r.Context().Done()
	})
	e.logAs(httproute.LogAll)

	e.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil))
	checkText(t, "a client that has left", e.takeLog(), `"status":499`, "!error")
}

func TestAStalledLogDelaysNoRequest(t *testing.T) {
	e := startEdge(t, echo, httproute.Middleware{RedirectScheme: &httproute.RedirectScheme{Scheme: "https"}})
	e.logAs(httproute.LogAll)

	reader, writer := io.Pipe() // that nobody reads
	ended := make(chan error)
	go func() { ended <- e.SendLog(t.Context(), writer) }()

	// These are more than the batch that is stuck and the buffer can hold. Each would wait for ever.
	for range 2000 {
		e.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/"+strings.Repeat("x", 1000), nil))
	}

	reader.Close()
	<-ended
	text := e.takeLog()

	var dropped int
	_, notice, _ := strings.Cut(text, `{"dropped":`)
	fmt.Sscanf(notice, "%d", &dropped)
	if logged := strings.Count(text, `"status"`); dropped == 0 || logged+dropped != 2000 {
		t.Errorf("%d requests are logged and %d counted as dropped, want 2000 in all", logged, dropped)
	}
}

func FuzzTraceparent(f *testing.F) {
	f.Add("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
	f.Add(`00-4bf92f3577b34da6"3ce929d0e0e4736-00f067aa0ba902b7-01`)
	valid := regexp.MustCompile(`^([0-9a-f]{32})?$`)
	f.Fuzz(func(t *testing.T, header string) {
		if id := parseTraceID(header); !valid.MatchString(id) {
			t.Errorf("got %q", id)
		}
	})
}
