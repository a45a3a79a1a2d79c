package proxy

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"golang.org/x/net/http/httpguts"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"shoal.dev/shoal/internal/cluster/httproute"
)

func TestBodiesAroundTheLimitOfTheDirectPath(t *testing.T) {
	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) { w.Write(must(io.ReadAll(r.Body))) })
	e.eachVersion(func(version int, c *http.Client, url string) {
		for _, size := range []int{maxWholeBodyBytes + 1, maxWholeBodyBytes, 1, 0} {
			want := make([]byte, size)
			rand.Read(want)

			resp := must(c.Post(url, "", bytes.NewReader(want)))
			if got := must(io.ReadAll(resp.Body)); !bytes.Equal(got, want) {
				t.Errorf("HTTP/%d: the task got %d other bytes, want %d", version, len(got), size)
			}
		}
	})
}

func TestOnlyABodyOfTheAnnouncedLengthIsWhole(t *testing.T) {
	for text, want := range map[string]error{"ab": errWrongLength, "abc": nil, "abcd": errWrongLength} {
		for _, wrap := range []func(io.Reader) io.Reader{iotest.OneByteReader, iotest.DataErrReader} {
			var buf messageBuffer
			if err := buf.fill(wrap(strings.NewReader(text)), 3); err != want || string(buf.data) != text {
				t.Errorf("%q: got %q, %v, want the error %v", text, buf.data, err, want)
			}
		}
	}
}

func TestABodyThatIsOnlyAnnouncedTakesLittleMemory(t *testing.T) {
	var buf messageBuffer
	buf.fill(strings.NewReader("x"), maxWholeBodyBytes)
	if cap(buf.data) > 2*minReadBytes {
		t.Errorf("one byte takes %d, want at most %d", cap(buf.data), 2*minReadBytes)
	}
}

func TestABodyThatIsBrokenOffReachesNoTask(t *testing.T) {
	e := startEdge(t, func(http.ResponseWriter, *http.Request) { t.Error("the task got a request") })
	conn := must(net.Dial("tcp", e.plain)).(*net.TCPConn)
	defer conn.Close()

	io.WriteString(conn, "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 9\r\n\r\nshort")
	conn.CloseWrite()
	checkText(t, "a short body", string(must(io.ReadAll(conn))), "400 Bad")
}

// HTTP/2 frames a body apart from its Content-Length, and its server does not check the method.
func TestHTTP2CannotHideASecondRequest(t *testing.T) {
	const second = "GET /second HTTP/1.1\r\nHost: a.test\r\n\r\n"
	e := startEdge(t, func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); r.URL.Path != "/" || len(body) > 0 {
			t.Errorf("the task got %s with %q", r.URL, body)
		}
	})

	for _, c := range []struct{ method, length string }{
		{"POST", "0"}, {"POST", "1"}, {"POST", "999"}, {"GET", "1"}, {"GET /second HTTP/1.1", "0"},
	} {
		conn := must(net.Dial("tcp", e.plain))
		conn.SetDeadline(time.Now().Add(time.Minute))
		defer conn.Close()

		var block bytes.Buffer
		encoder := hpack.NewEncoder(&block)
		for _, f := range [][2]string{
			{":method", c.method}, {":scheme", "http"}, {":authority", "a.test"}, {":path", "/"},
			{"content-length", c.length},
		} {
			encoder.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
		}

		io.WriteString(conn, http2.ClientPreface)
		framer := http2.NewFramer(conn, conn)
		framer.WriteSettings()
		framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndHeaders: true})
		framer.WriteData(1, true, []byte(second))
		for answered := false; !answered; {
			h := must(framer.ReadFrame()).Header()
			answered = h.Type == http2.FrameHeaders || h.Type == http2.FrameRSTStream
		}
	}

	e.expect("GET /", "200 OK")
}

func TestAPostIsSentOnceOverAnOpenConnection(t *testing.T) {
	var calls atomic.Int32
	closed := make(chan struct{})
	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
		calls.Add(1)
		switch r.URL.Path {
		case "/close":
			conn, _, _ := w.(http.Hijacker).Hijack()
			io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
			conn.Close()
			close(closed)
		case "/fail":
			panic(http.ErrAbortHandler)
		default:
			echo(w, r)
		}
	})

	const post = " HTTP/1.0\nContent-Length: 7\n\npayload"
	e.expect("GET /close", "200 OK")
	<-closed
	checkText(t, "after the task closed the idle connection", e.sendRaw("POST /"+post), "200 OK", "payload")
	checkText(t, "without a response", e.sendRaw("POST /fail"+post), "502 Bad")
	if calls.Load() != 3 {
		t.Errorf("the task got %d requests, want 3", calls.Load())
	}
}

func TestARequestLargerThanTheSocketsBuffers(t *testing.T) {
	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/read" {
			fmt.Fprint(w, must(io.Copy(io.Discard, r.Body)))
			return
		}

		conn, _, _ := w.(http.Hijacker).Hijack()
		t.Cleanup(func() { conn.Close() })
		io.WriteString(conn, "HTTP/1.1 413 Too Large\r\nContent-Length: 6\r\n\r\nunread")
	})

	const size = 16 << 20
	b := (*e.table.Load().routes[0].upstreams[0].backends.Load())[0]
	body := &wholeBody{data: make([]byte, size)}
	put := func(path string) string {
		req := must(http.NewRequestWithContext(t.Context(), http.MethodPut, path, body))
		return string(must(io.ReadAll(must(b.roundTripDirect(req)).Body)))
	}

	checkText(t, "a task that does not read", put("/refuse"), "unread")
	if b.takeIdle() != nil {
		t.Error("a connection with half a request is kept for the next")
	}

	checkText(t, "a task that reads", put("/read"), fmt.Sprint(size))
}

// FuzzAppendRequest checks that a task reads exactly one request, and the same as from the standard library.
func FuzzAppendRequest(f *testing.F) {
	f.Add(uint8(0), "/a b?c HTTP/1.0", "x\r\n\r\nGET /second HTTP/1.0", "")
	f.Add(uint8(2), "/a?b", " x ", "0\r\n\r\nGET /second HTTP/1.0\r\n\r\n")
	for method := range uint8(6) {
		f.Add(method, "/", "x", "")
		f.Add(method, "/", "x", "body")
	}

	methods := []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"}
	f.Fuzz(func(t *testing.T, method uint8, target, value, body string) {
		u, err := url.ParseRequestURI(target)
		if err != nil || !cleanPath(u) || !httpguts.ValidHeaderFieldValue(unfoldLines.Replace(value)) {
			return
		}

		r := &http.Request{Method: methods[int(method)%len(methods)], URL: u, Host: "a"}
		r.Header = http.Header{"X": {value}, "Host": {"b"}, "Content-Length": {"1"}, "Transfer-Encoding": {"chunked"}}
		r.Header.Set("User-Agent", "test")
		r.Body = &wholeBody{data: []byte(body)}
		got := describeOnlyRequest(t, appendRequest(nil, r, r.Host))

		var standard bytes.Buffer
		u.RawQuery = strings.ReplaceAll(u.RawQuery, " ", "%20")
		r.Body, r.ContentLength = nil, int64(len(body))
		if body != "" {
			r.Body = io.NopCloser(strings.NewReader(body))
		}
		if err := r.Write(&standard); err != nil {
			t.Fatal(err)
		}

		if want := describeOnlyRequest(t, standard.Bytes()); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func describeOnlyRequest(t *testing.T, message []byte) string {
	reader := bufio.NewReader(bytes.NewReader(message))
	r, err := http.ReadRequest(reader)
	if err != nil {
		t.Fatalf("%q: %v", message, err)
	}

	body, err := io.ReadAll(r.Body)
	if _, end := reader.Peek(1); err != nil || end != io.EOF {
		t.Fatalf("%q is not one whole request: %v", message, err)
	}

	return fmt.Sprint(r.Method, r.RequestURI, r.Host, r.Header, body)
}

// The transport reads once more after the last byte, which may be after the response has begun.
func TestAResponseDoesNotBreakTheUploadBeforeIt(t *testing.T) {
	incoming := &struct{ io.Reader }{strings.NewReader("upload")}
	r := httptest.NewRequest(http.MethodPost, "/", incoming)

	newUpstream(httproute.Upstream{Scheme: "http"}).rewrite(&httputil.ProxyRequest{In: r, Out: r})
	must(io.ReadAll(r.Body))
	incoming.Reader = iotest.ErrReader(http.ErrBodyReadAfterClose)
	if _, err := r.Body.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("a read after the end: got %v, want EOF", err)
	}
}
