package proxy

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strconv"
	"testing"
)

// BenchmarkPlainRequest counts the allocations of the client and the task too.
func BenchmarkPlainRequest(b *testing.B) {
	for _, size := range []int{100, 100_000} {
		b.Run(strconv.Itoa(size), func(b *testing.B) {
			body := make([]byte, size)
			e := startEdge(b, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Length", strconv.Itoa(size))
				w.Write(body)
			})
			conn := must(net.Dial("tcp", e.plain))
			defer conn.Close()

			reader := bufio.NewReader(conn)
			b.ReportAllocs()
			for b.Loop() {
				io.WriteString(conn, "GET /a/b?c HTTP/1.1\r\nHost: a.test\r\n\r\n")
				io.Copy(io.Discard, must(http.ReadResponse(reader, nil)).Body)
			}
		})
	}
}
