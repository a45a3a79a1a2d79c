package setup

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/yamux"

	"shoal.dev/shoal/internal/lib/httpbody"
)

// Serve serves one [Client] until it disconnects and any installation has ended. It returns that installation's error,
// which the client may have missed.
func (m *Machine) Serve(ctx context.Context, conn io.ReadWriteCloser) error {
	session, err := Listen(conn, linkPatience)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { session.Close() })()

	proxy := NewProxy(m.DialDaemon)
	s := &server{machine: m, session: session}
	mux := http.NewServeMux()
	mux.Handle("/", s.forward(proxy))
	mux.Handle(lockPath, s.handle(s.lock))
	mux.Handle(factsPath, s.handle(s.inspect))
	mux.Handle(installPath, s.handle(s.install))
	_ = (&http.Server{Handler: mux, ErrorLog: proxy.ErrorLog}).Serve(session) // ends with the session

	s.mu.Lock()
	defer s.mu.Unlock()
	return s.installErr
}

// OpenStdio returns the process's standard input and output as a connection. Closing it interrupts a read, which
// closing standard input would not, and leaves the output open.
func OpenStdio() io.ReadWriteCloser {
	r, w := io.Pipe()
	go func() {
		_, err := io.Copy(w, os.Stdin)
		w.CloseWithError(err)
	}()

	return struct {
		io.ReadCloser
		io.Writer
	}{r, os.Stdout}
}

// Listen greets the [Client] at the other end of conn, and returns a listener for its connections. That fails once the
// client has left, or has not answered a ping within patience.
func Listen(conn io.ReadWriteCloser, patience time.Duration) (net.Listener, error) {
	if _, err := fmt.Fprintln(conn, Greeting); err != nil {
		return nil, err
	}

	return yamux.Server(conn, sessionConfig(patience))
}

// NewProxy returns a handler that passes requests on to the Engine API that dial leads to.
func NewProxy(dial func(context.Context, string, string) (net.Conn, error)) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host, p.Out.URL.RawQuery = "http", "shoald", p.In.URL.RawQuery
			httpbody.KeepEnd(p.Out)
		},
		Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true},
		ErrorLog:  log.New(io.Discard, "", 0),
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, err.Error(), http.StatusBadGateway)
		},
	}
}

// server holds the state of one session.
type server struct {
	machine *Machine
	session io.Closer

	mu         sync.Mutex // held during each request
	installErr error
}

func (s *server) handle(serve func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		defer s.mu.Unlock()

		result, err := serve(r)
		_, _ = io.Copy(io.Discard, r.Body) // a client that is still sending could miss the response
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}

		_ = json.NewEncoder(w).Encode(result) // the client may be gone
	}
}

// forward completes a request to the daemon even if the client disconnects. A join that stopped halfway would leave a
// node in the swarm's list that no machine belongs to.
func (s *server) forward(proxy http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		defer s.mu.Unlock()

		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), daemonTimeout)
		defer cancel()
		proxy.ServeHTTP(w, r.WithContext(ctx))
	}
}

func (s *server) lock(r *http.Request) (any, error) {
	return nil, s.machine.Lock(r.Context(), r.FormValue("owner"))
}

func (s *server) inspect(r *http.Request) (any, error) {
	port, err := strconv.ParseUint(r.FormValue("port"), 10, 16)
	if err != nil {
		return nil, err
	}

	return s.machine.Inspect(r.Context(), uint16(port))
}

// install reads a Request and, directly after it, the file.
func (s *server) install(r *http.Request) (any, error) {
	var req Request
	dec := json.NewDecoder(io.LimitReader(r.Body, maxMessageSize))
	if err := dec.Decode(&req); err != nil {
		return nil, err
	}

	s.installErr = s.machine.Install(r.Context(), req, io.MultiReader(dec.Buffered(), r.Body))
	if req.HangUp {
		s.session.Close()
	}

	return s.machine.Warnings(), s.installErr
}
