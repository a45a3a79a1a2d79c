package proxy

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"runtime"
	"runtime/debug"
	"slices"
	"syscall"
	"testing"
	"time"
)

func TestWhoIsShed(t *testing.T) {
	type group struct {
		client          string // empty for a trusted proxy
		conns, requests int
	}

	for name, tt := range map[string]struct {
		groups []group // in the order of their arrival
		want   []int   // connections closed of each
	}{
		"most of a small load": {[]group{{"192.0.2.1", 2, 0}, {"192.0.2.2", 1, 50}}, []int{0, 1}},
		"many connections":     {[]group{{"192.0.2.1", 8, 0}, {"192.0.2.2", 400, 1}}, []int{0, 101}},
		"many streams":         {[]group{{"192.0.2.1", 8, 0}, {"192.0.2.2", 4, 128}}, []int{0, 2}},
		"idle before busy":     {[]group{{"", 100, 1}, {"", 200, 0}}, []int{0, 100}},
		"old before new":       {[]group{{"192.0.2.1", 200, 0}, {"192.0.2.2", 200, 0}}, []int{100, 0}},
		"a proxy is no client": {[]group{{"", 900, 0}, {"192.0.2.2", 300, 0}}, []int{0, 300}},
		"one IPv6 subscriber": {
			[]group{{"192.0.2.1", 200, 0}, {"2001:db8::1", 200, 0}, {"2001:db8::2", 200, 0}}, []int{0, 150, 0},
		},
	} {
		var set connSet
		got := make([]int, len(tt.groups))
		for i, g := range tt.groups {
			addr, _ := netip.ParseAddr(g.client)
			for range g.conns {
				set.add(subscriber(addr), func() { got[i]++ }).requests.Store(int32(g.requests))
			}
		}

		set.shed()
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: closed %v, want %v", name, got, tt.want)
		}
	}
}

func TestAnUploadOutlastsIdleConnections(t *testing.T) {
	e := startEdge(t, echo)
	send := func(text string) (net.Conn, *bufio.Reader) {
		conn := must(net.Dial("tcp", e.plain))
		t.Cleanup(func() { conn.Close() })
		conn.SetDeadline(time.Now().Add(time.Minute))
		io.WriteString(conn, text)

		r := bufio.NewReader(conn)
		must(http.ReadResponse(r, nil))
		return conn, r
	}

	const head = "HEAD / HTTP/1.1\r\nHost: a\r\n\r\n"
	upload, response := send("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 7\r\nExpect: 100-continue\r\n" +
		"Connection: close\r\n\r\n")
	_, idle := send(head)

	e.conns.shed()
	if _, err := idle.ReadByte(); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the idle connection ended with %v, want a reset", err)
	}

	io.WriteString(upload, "payload")
	checkText(t, "the upload", string(must(io.ReadAll(response))), "200 OK", "payload")
	e.expect("GET /", "200 OK")
}

func TestOnlyLiveMemoryCausesShedding(t *testing.T) {
	const size = 256 << 20 // never touched
	defer debug.SetGCPercent(debug.SetGCPercent(-1))

	closed := false
	p := New(slog.New(slog.DiscardHandler))
	p.memory.limit.Store(size)
	p.conns.add(loopback, func() { closed = true })

	runtime.KeepAlive(make([]byte, size))
	p.admit(checkEveryBytes, nil)
	if closed {
		t.Fatal("a connection was shed for garbage")
	}

	p.memory.limit.Store(1)
	p.admit(checkEveryBytes, nil)
	if !closed {
		t.Error("nothing was shed above the limit")
	}
}

func TestMemoryIsCheckedAfterCollections(t *testing.T) {
	open, closeConn := context.WithTimeout(t.Context(), time.Minute)
	defer closeConn()

	p := New(slog.New(slog.DiscardHandler))
	p.conns.add(loopback, closeConn)
	go p.GuardMemory(open, 1)
	for open.Err() == nil {
		runtime.GC()
	}
	if open.Err() != context.Canceled {
		t.Error("nothing was shed")
	}
}

func TestEveryVersionPassesTheMemoryGuard(t *testing.T) {
	const size = 32 << 10
	e := startEdge(t, echo)
	e.eachVersion(func(version int, c *http.Client, url string) {
		before := e.memory.received.Load()
		must(c.Post(url, "", bytes.NewReader(make([]byte, size)))).Body.Close()
		if got := e.memory.received.Load() - before; got < size {
			t.Errorf("HTTP/%d: the guard saw %d bytes of %d", version, got, size)
		}
	})
}

type exhaustedListener struct{ net.Listener }

func (exhaustedListener) Accept() (net.Conn, error) { return nil, syscall.EMFILE }

func TestLackOfDescriptorsCausesShedding(t *testing.T) {
	closed := false
	l := &clientListener{Listener: exhaustedListener{}, proxy: New(nil)}
	l.proxy.conns.add(loopback, func() { closed = true })
	if _, err := l.Accept(); err == nil || !closed {
		t.Errorf("%v, closed: %t", err, closed)
	}
}
