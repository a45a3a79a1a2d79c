package proxy

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"runtime"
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
		"a small load stays":   {[]group{{"192.0.2.1", ordinaryLoad, 0}}, []int{0}},
		"many connections":     {[]group{{"192.0.2.1", 8, 0}, {"192.0.2.2", 400, 1}}, []int{0, 101}},
		"many streams":         {[]group{{"192.0.2.1", 8, 0}, {"192.0.2.2", 4, 128}}, []int{0, 2}},
		"idle before busy":     {[]group{{"", 100, 1}, {"", 200, 0}}, []int{0, 100}},
		"old before new":       {[]group{{"192.0.2.1", 160, 0}, {"192.0.2.2", 240, 0}}, []int{100, 0}},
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

func TestShortOfMemoryAnUploadOutlastsIdleConnections(t *testing.T) {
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
	_, oldestIdle := send(head)
	for range ordinaryLoad {
		send(head)
	}

	ended := make(chan error, 1)
	go func() {
		_, err := oldestIdle.ReadByte()
		ended <- err
	}()

	go e.GuardMemory(t.Context(), 1)
	for len(ended) == 0 {
		runtime.GC()
	}
	if err := <-ended; !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the oldest idle connection ended with %v, want a reset", err)
	}

	io.WriteString(upload, "payload")
	checkText(t, "the upload", string(must(io.ReadAll(response))), "200 OK", "payload")
	e.expect("GET /", "200 OK")
}
