package proxy

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
)

// An OPTIONS takes the standard library's ReverseProxy and Transport, which the direct path must match.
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
		body, _ := io.ReadAll(r.Body)
		conn, _, _ := w.(http.Hijacker).Hijack()
		defer conn.Close()

		head := fmt.Sprintf("\nConnection: close\nDate: x\nX-Got: %s %s %v %s\n", r.Host, r.RequestURI, r.Header, body)
		text := "HTTP/1.1 " + strings.Replace(r.URL.Query().Get("r"), "\n", head, 1)
		io.WriteString(conn, strings.ReplaceAll(text, "\n", "\r\n"))
	})

	e.eachVersion(func(version int, c *http.Client, base string) {
		describe := func(method, sent, response string) string {
			target := base + "/a%2Fb?r=" + url.QueryEscape(response)
			req := must(http.NewRequest(method, target, strings.NewReader(sent)))
			req.Header = http.Header{"Te": {"trailers"}, "Proxy-Authorization": {"x"}, "X-Twice": {"a", "b"}}
			req.Header.Set("X-Request-Id", "same")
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
			for method, sent := range map[string]string{"GET": "", "DELETE": "", "POST": "payload"} {
				got, want := describe(method, sent, response), describe(http.MethodOptions, sent, response)
				if truncated := i >= len(responses)-2; got != want || truncated != (got == "failed") {
					t.Errorf("%s over HTTP/%d, %q:\n got %s\nwant %s", method, version, response, got, want)
				}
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

func TestAShortResponseInChunksIsSentInOnePiece(t *testing.T) {
	e := startEdge(t, func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := w.(http.Hijacker).Hijack()
		defer conn.Close()

		io.WriteString(conn, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\no\r\n1\r\nk\r\n0\r\n\r\n")
	})
	e.expect("GET /", "Content-Length: 2\n", "\n\nok")
}

func TestWhatATaskHasSentArrivesWhereverItPauses(t *testing.T) {
	const chunked = "Transfer-Encoding: chunked\r\n\r\n2\r\na\n\r\n"
	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
		conn, _, _ := w.(http.Hijacker).Hijack()
		defer conn.Close()

		io.WriteString(conn, "HTTP/1.1 200 OK\r\n"+r.FormValue("r"))
		io.Copy(io.Discard, conn)
	})

	for _, part := range []string{chunked, chunked + "5", "\r\na\n", "Content-Length: 9\r\n\r\na\n"} {
		resp := must(http.Post("http://"+e.plain+"?r="+url.QueryEscape(part), "", nil))
		if line, err := bufio.NewReader(resp.Body).ReadString('\n'); line != "a\n" {
			t.Errorf("%q: got %q, %v, want a line", part, line, err)
		}
		resp.Body.Close()
	}
}

func TestInformationalResponsesToAPostArePassedOn(t *testing.T) {
	e := startEdge(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Step", "1")
		w.WriteHeader(http.StatusProcessing)
		w.Header().Del("X-Step")
	})

	first, final, _ := strings.Cut(e.expect("POST /"), "\n\n")
	checkText(t, "the first response", first, "102 Processing", "X-Step: 1")
	checkText(t, "the final response", final, "200 OK", "!X-Step")
}

func TestAddingToAForwardedHeaderChangesNoOther(t *testing.T) {
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	x, r := New(nil).newExchange(httptest.NewRecorder(), r)
	x.setForwarded(r, "", nil)

	want := r.Header.Get("X-Forwarded-For")
	r.Header.Add("X-Real-Ip", "other")
	if got := r.Header.Get("X-Forwarded-For"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
