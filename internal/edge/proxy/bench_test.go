package proxy

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"testing"
)

// BenchmarkPlainRequest counts the allocations of the client and the task too.
func BenchmarkPlainRequest(b *testing.B) {
	for _, c := range []struct {
		method         string
		sent, received int
	}{{"GET", 0, 100}, {"GET", 0, 100_000}, {"POST", 1000, 100}, {"POST", 100_000, 100}} {
		b.Run(fmt.Sprint(c.method, "/", max(c.sent, c.received)), func(b *testing.B) {
			body := make([]byte, c.received)
			e := startEdge(b, func(w http.ResponseWriter, r *http.Request) {
				io.Copy(io.Discard, r.Body)
				w.Header().Set("Content-Length", strconv.Itoa(len(body)))
				w.Write(body)
			})
			conn := must(net.Dial("tcp", e.plain))
			defer conn.Close()

			const format = "%s /a/b?c HTTP/1.1\r\nHost: a.test\r\nContent-Length: %d\r\n\r\n%s"
			request, reader := fmt.Appendf(nil, format, c.method, c.sent, make([]byte, c.sent)), bufio.NewReader(conn)
			b.ReportAllocs()
			for b.Loop() {
				conn.Write(request)
				io.Copy(io.Discard, must(http.ReadResponse(reader, nil)).Body)
			}
		})
	}
}
