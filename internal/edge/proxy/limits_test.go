package proxy

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// pipeListener accepts in-memory connections, which work with virtual time.
type pipeListener struct {
	conns chan net.Conn
	once  sync.Once
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }
func (l *pipeListener) Close() error   { l.once.Do(func() { close(l.conns) }); return nil }

func (l *pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l.conns; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

// dialInBubble connects to a new proxy whose route for /task runs task in place of an upstream.
func dialInBubble(t *testing.T, task http.HandlerFunc) net.Conn {
	p := New(slog.New(slog.DiscardHandler))
	rule := must(httproute.ParseRule("Path(`/task`)"))
	p.table.Load().addRoute(&route{spec: httproute.Route{HTTP: true}, rule: rule, handler: task})

	plain := &pipeListener{conns: make(chan net.Conn)}
	var served sync.WaitGroup
	served.Go(func() { p.ServeTCP(t.Context(), plain, &pipeListener{conns: make(chan net.Conn)}) })

	client, server := net.Pipe()
	plain.conns <- server
	t.Cleanup(func() {
		client.Close()
		served.Wait()
	})
	return client
}

func TestStalledClientsAreDropped(t *testing.T) {
	const rest = " HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nx"
	for sent, limit := range map[string]time.Duration{
		"GET / HTTP/1.1\r\nHo":              headerTimeout,
		"GET / HTTP/1.1\r\nHost: a\r\n\r\n": idleTimeout,
		"PUT /task" + rest:                  stallTimeout,
		"PUT /unrouted" + rest:              stallTimeout,
	} {
		synctest.Test(t, func(t *testing.T) {
			conn := dialInBubble(t, echo)
			conn.SetDeadline(time.Now().Add(limit + time.Second))
			io.WriteString(conn, sent)
			if _, err := io.ReadAll(conn); err != nil {
				t.Errorf("%q: still connected after %s", sent, limit)
			}
		})
	}
}

func TestOnlyAStalledBodyEndsAStreamOfHTTP2(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn := dialInBubble(t, func(w http.ResponseWriter, r *http.Request) {
			first := make([]byte, 1)
			r.Body.Read(first)
			time.Sleep(time.Hour) // a slow task
			rest, err := io.ReadAll(r.Body)
			fmt.Fprintf(w, "%s%s, %v", first, rest, err)
		})

		transport := &http.Transport{Protocols: new(http.Protocols)}
		transport.Protocols.SetUnencryptedHTTP2(true)
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return conn, nil }

		body, sender := io.Pipe()
		defer sender.Close()
		go func() {
			io.WriteString(sender, "a")
			time.Sleep(time.Hour)
			for range 3 {
				time.Sleep(stallTimeout - time.Second)
				io.WriteString(sender, "b")
			}
		}()

		resp := must((&http.Client{Transport: transport}).Post("http://a/task", "", body))
		checkText(t, "a slow body that stops", string(must(io.ReadAll(resp.Body))), "abbb, i/o timeout")
	})
}

func TestAClientThatDoesNotReadIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		result := make(chan error)
		conn := dialInBubble(t, func(w http.ResponseWriter, _ *http.Request) {
			_, err := w.Write(make([]byte, 1<<20))
			result <- err
		})

		io.WriteString(conn, "GET /task HTTP/1.0\r\n\r\n")
		if <-result == nil {
			t.Error("the write succeeded")
		}
	})
}

func TestSlowClientsAndTasksPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn := dialInBubble(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			time.Sleep(time.Hour)
			if r.Context().Err() == nil {
				w.Write(body)
			}
		})

		io.WriteString(conn, "PUT /task HTTP/1.0\r\nContent-Length: 7\r\n\r\n")
		for _, b := range []byte("payload") {
			time.Sleep(stallTimeout - time.Second)
			conn.Write([]byte{b})
		}

		checkText(t, "a slow upload", string(must(io.ReadAll(conn))), "payload")
	})
}

func TestIdleConnections(t *testing.T) {
	const maxBytesEach = 64 << 10 // with the client's end and the race detector's larger stacks
	const count = 300

	used := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc + m.StackInuse)
	}

	e := startEdge(t, echo)
	before := used()
	for range count {
		conn := must(net.Dial("tcp", e.plain))
		defer conn.Close()

		io.WriteString(conn, "HEAD / HTTP/1.1\r\nHost: a.test\r\n\r\n")
		must(bufio.NewReader(conn).ReadString('\n'))
	}

	each := (used() - before) / count
	t.Logf("%d idle connections take %d bytes each", count, each)
	if each > maxBytesEach {
		t.Errorf("want at most %d", maxBytesEach)
	}

	e.expect("GET /", "200 OK")
}
