package proxy

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/httproute"
)

func TestARemovedTaskIsBusyUntilItsRequestsEnd(t *testing.T) {
	const upgrade = "Connection: Upgrade\nUpgrade: websocket\n"
	for _, c := range []struct {
		name, request, response string
		want                    []string
	}{
		{"download", "\n", "200 OK\n", []string{"old"}},
		{"upload", "Transfer-Encoding: chunked\n\n0\n\n", "200 OK\n", []string{"old"}},
		{"events", "\n", "200 OK\nContent-Type: text/event-stream; charset=utf-8\n", nil},
		{"WebSocket", upgrade + "\n", "101 Switching Protocols\n" + upgrade, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			working, finish := context.WithCancel(t.Context())
			defer finish()

			e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
				io.Copy(io.Discard, r.Body)
				conn, _, _ := http.NewResponseController(w).Hijack()
				defer conn.Close()

				io.WriteString(conn, strings.ReplaceAll("HTTP/1.1 "+c.response+"\nfirst", "\n", "\r\n"))
				<-working.Done()
			})
			e.config.Tasks = map[netip.Addr]httproute.Task{loopback: {ID: "old"}}
			e.apply()

			conn := must(net.Dial("tcp", e.plain))
			defer conn.Close()

			request := "POST / HTTP/1.1\nHost: a.test\nConnection: close\n" + c.request
			io.WriteString(conn, strings.ReplaceAll(request, "\n", "\r\n"))
			must(conn.Read(make([]byte, 1)))
			if got := e.BusyTasks(); got != nil {
				t.Errorf("before the removal: got %v, want none", got)
			}

			e.config.Backends, e.config.Tasks = nil, nil
			e.apply()
			e.apply() // a later configuration must not forget the task
			if got := e.BusyTasks(); !slices.Equal(got, c.want) {
				t.Errorf("during the request: got %v, want %v", got, c.want)
			}

			finish()
			io.Copy(io.Discard, conn)
			if got := e.BusyTasks(); got != nil {
				t.Errorf("after the request: got %v, want none", got)
			}
		})
	}
}
