package proxy

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

// A DELETE takes the standard library's ReverseProxy, which a GET must match.
func TestSimpleRequestsAreForwardedLikeOthers(t *testing.T) {
	const chunked = "Transfer-Encoding: chunked\n\n2\nok\n"
	responses := []string{
		"200 OK\nSet-Cookie: a\nSet-Cookie: b\nKeep-Alive: 5\nContent-Length: 2\n\nok",
		"200 OK\nTrailer: X-Sum\n" + chunked + "0\nX-Sum: 1\n\n",
		"200 OK\n" + chunked + "0\nX-Unannounced: 1\n\n",
		"200 OK\n\nuntil the end",
		"204 No Content\n\n",
		"200 OK\n" + chunked, // truncated
		"200 OK\nContent-Length: 9\n\nshort",
	}

	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
		conn, _, _ := w.(http.Hijacker).Hijack()
		defer conn.Close()

		head := fmt.Sprintf("\nConnection: close\nDate: x\nX-Got: %s %s %v\n", r.Host, r.RequestURI, r.Header)
		text := "HTTP/1.1 " + strings.Replace(r.FormValue("r"), "\n", head, 1)
		io.WriteString(conn, strings.ReplaceAll(text, "\n", "\r\n"))
	})

	e.eachVersion(func(version int, c *http.Client, base string) {
		describe := func(method, response string) string {
			req := must(http.NewRequest(method, base+"/a%2Fb?r="+url.QueryEscape(response), nil))
			req.Header = http.Header{"Te": {"trailers"}, "Proxy-Authorization": {"x"}, "X-Twice": {"a", "b"}}
			resp, err := c.Do(req)
			if err != nil {
				return "failed"
			}
			defer resp.Body.Close()

			body, err := io.ReadAll(resp.Body)
			if err != nil {
				return "failed"
			}

			// Both depend on timing.
			resp.Header.Del("Alt-Svc")
			resp.Header.Del("Content-Length")
			return fmt.Sprint(resp.Status, resp.Header, string(body), resp.Trailer)
		}

		for i, response := range responses {
			got, want := describe(http.MethodGet, response), describe(http.MethodDelete, response)
			if truncated := i >= len(responses)-2; got != want || truncated != (got == "failed") {
				t.Errorf("HTTP/%d, %q:\n got %s\nwant %s", version, response, got, want)
			}
		}
	})
}

func TestHeadersThatATaskNamesInConnectionAreDropped(t *testing.T) {
	e := startEdge(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Connection", "X-Hop")
		w.Header().Set("X-Hop", "1")
	})
	e.expect("GET /", "200 OK", "!X-Hop")
}

func TestADownloadLargerThanTheSocketsBuffers(t *testing.T) {
	want := make([]byte, 8<<20)
	rand.Read(want)
	e := startEdge(t, func(w http.ResponseWriter, _ *http.Request) { w.Write(want) })

	resp := must(http.Get("http://" + e.plain))
	defer resp.Body.Close()

	if got := must(io.ReadAll(resp.Body)); !bytes.Equal(got, want) {
		t.Errorf("got %d other bytes", len(got))
	}
}

func FuzzWriteHead(f *testing.F) {
	f.Add("/a b?c HTTP/1.0", "x\r\n\r\nGET /second HTTP/1.0")
	f.Fuzz(func(t *testing.T, target, value string) {
		u, err := url.ParseRequestURI(target)
		if err != nil || !cleanPath(u) {
			return
		}

		var out strings.Builder
		h := http.Header{"X": {value}, "Host": {"b"}, "Content-Length": {"1"}, "Transfer-Encoding": {"chunked"}}
		writeHead(bufio.NewWriter(&out), &http.Request{Method: http.MethodGet, URL: u, Header: h})

		head := out.String()
		line, _, _ := strings.Cut(head, "\r")
		if strings.Count(line, " ") != 2 || strings.Count(head, "\r") != 4 || strings.Count(head, "\n") != 4 {
			t.Errorf("%q", head)
		}
	})
}
