package multiplex

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// remote is a machine with a daemon. /count answers with the size of its input, and /flood writes until that fails.
type remote struct {
	*Dialer
	flooded chan struct{}
	mu      sync.Mutex
	logins  []net.Conn
}

func newRemote(t *testing.T, isOlder bool) *remote {
	r, mux := &remote{flooded: make(chan struct{})}, http.NewServeMux()
	mux.HandleFunc("/count", func(w http.ResponseWriter, _ *http.Request) {
		conn, in, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		n, _ := io.Copy(io.Discard, in)
		fmt.Fprint(conn, n)
	})
	mux.HandleFunc("/flood", func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		for err == nil {
			_, err = conn.Write(make([]byte, 1<<16))
		}
		close(r.flooded)
	})
	var pings atomic.Int32
	mux.HandleFunc("/_ping", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Count", fmt.Sprint(pings.Add(1)))
	})
	daemon := httptest.NewServer(mux)
	t.Cleanup(daemon.Close)
	dial := func(context.Context) (net.Conn, error) { return net.Dial("tcp", daemon.Listener.Addr().String()) }

	r.Dialer = NewDialer(func(ctx context.Context) (net.Conn, error) {
		near, far := net.Pipe()
		t.Cleanup(func() { near.Close() })
		r.mu.Lock()
		defer r.mu.Unlock()
		r.logins = append(r.logins, far)
		if isOlder {
			return dial(ctx)
		}
		go func() { _ = Serve(t.Context(), far, far, dial) }()
		return near, nil
	})
	return r
}

func (r *remote) wantCount(t *testing.T, size int) {
	conn, err := r.Dial(t.Context())
	if err != nil {
		t.Error(err)
		return
	}
	defer conn.Close()

	sendAll(conn, strings.NewReader("GET /count HTTP/1.1\r\nHost: a\r\n\r\n"+strings.Repeat("x", size)))
	if got, err := io.ReadAll(conn); err != nil || string(got) != fmt.Sprint(size) {
		t.Errorf("got %q and %v, want %d", got, err, size)
	}
}

func TestConnectionsShareALogin(t *testing.T) {
	for isOlder, logins := range map[bool]int{false: 1, true: 4} {
		r := newRemote(t, isOlder)
		var all sync.WaitGroup
		for _, size := range []int{0, 1, 1000, 10 << 20} {
			all.Go(func() { r.wantCount(t, size) })
		}
		all.Wait()

		if len(r.logins) != logins {
			t.Errorf("older %t: got %d logins, want %d", isOlder, len(r.logins), logins)
		}
	}
}

func TestAnUnreadConnectionBlocksNoOtherAndCanBeClosed(t *testing.T) {
	r := newRemote(t, false)
	conn, err := r.Dial(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	sendAll(conn, strings.NewReader("GET /flood HTTP/1.1\r\nHost: a\r\n\r\n"))
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	r.wantCount(t, 1)
	conn.Close()
	<-r.flooded
}

func TestALostLoginIsMadeAgain(t *testing.T) {
	r := newRemote(t, false)
	r.wantCount(t, 1)
	r.logins[0].Close()
	<-r.session.CloseChan()
	r.wantCount(t, 1)
}

func TestOnlyAPlainFirstPingIsAnsweredByTheLogin(t *testing.T) {
	for header, want := range map[string]string{"User-Agent": "12", "Node": "23"} {
		conn, err := newRemote(t, false).Dial(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		got, in := "", bufio.NewReader(conn)
		for range 2 {
			fmt.Fprintf(conn, "HEAD /_ping HTTP/1.1\r\nHost: a\r\n%s: b\r\n\r\n", header)
			resp, err := http.ReadResponse(in, &http.Request{Method: http.MethodHead})
			if err != nil {
				t.Fatal(err)
			}
			got += resp.Header.Get("Count")
		}

		if got != want {
			t.Errorf("with %s: got the pings %s, want %s", header, got, want)
		}
	}
}
