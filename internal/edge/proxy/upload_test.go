package proxy

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/test/testsize"
)

// The habits of a task, which a request's path selects.
const (
	readsFirst   = "/reads-first"
	headersFirst = "/headers-first"
	acceptsFirst = "/accepts-first"
	echoesAtOnce = "/echoes"
	readsLate    = "/reads-late"
	refusesBody  = "/refuses"
)

// scriptedTask speaks HTTP/1.1 by hand, since net/http's server cannot read a request after its response.
type scriptedTask struct {
	addr string
	saw  chan string // what each request has brought
}

func startScriptedTask(t *testing.T, middlewares ...httproute.Middleware) (*testEdge, *scriptedTask) {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { listener.Close() })

	task := &scriptedTask{addr: listener.Addr().String(), saw: make(chan string, 1)}
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go task.serve(conn)
		}
	}()

	e := startEdge(t, echo, middlewares...)
	e.config.Routes[0].Upstream.Port = netip.MustParseAddrPort(task.addr).Port()
	e.apply()
	return e, task
}

func (task *scriptedTask) serve(conn net.Conn) {
	defer conn.Close()

	const chunkedHead = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: X-Read\r\n\r\n"
	reader := bufio.NewReader(conn)
	for r, err := http.ReadRequest(reader); err == nil; r, err = http.ReadRequest(reader) {
		if r.URL.Path == refusesBody {
			io.WriteString(conn, "HTTP/1.1 413 Too Large\r\nConnection: close\r\nContent-Length: 2\r\n\r\nno")
			return
		}
		if r.Header["Expect"] != nil {
			io.WriteString(conn, "HTTP/1.1 100 Continue\r\n\r\n")
		}

		before, echoed, after := "", io.Discard, "0\r\nX-Read: all\r\n\r\n"
		switch r.URL.Path {
		case readsLate:
			<-time.After(stallTimeout + 15*time.Second)
			fallthrough
		case readsFirst:
			after = chunkedHead + after
		case headersFirst:
			before = chunkedHead
		case echoesAtOnce:
			before, echoed = chunkedHead, httputil.NewChunkedWriter(conn)
		case acceptsFirst:
			before, after = "HTTP/1.1 202 Accepted\r\nContent-Length: 2\r\n\r\nok", ""
		}

		io.WriteString(conn, before)
		body := describeBody(io.TeeReader(r.Body, echoed))
		task.saw <- fmt.Sprint(body, r.Trailer)
		io.WriteString(conn, after)
	}
}

func (task *scriptedTask) next() string {
	select {
	case saw := <-task.saw:
		return saw
	case <-time.After(time.Minute):
		return "no request"
	}
}

func describeBody(body io.Reader) string {
	sum := sha256.New()
	n, err := io.Copy(sum, body)
	return fmt.Sprintf("%d bytes %.4x, %v; ", n, sum.Sum(nil), err)
}

func describeResponse(resp *http.Response, err error) string {
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()

	body := describeBody(resp.Body)
	return fmt.Sprint(resp.StatusCode, " ", body, resp.Trailer)
}

// transferCase is one exchange between a client and a scriptedTask.
type transferCase struct {
	habit            string
	size             int
	pauseAt          int // the client sends no more than this before the response has begun
	chunked, trailer bool
	expects          bool
	halfCloses       bool // over HTTP/1.1
}

func drawTransfer(random *rand.Rand) transferCase {
	coin := func() bool { return random.IntN(2) == 0 }
	sizes := []int{1, 4000, maxWholeBodyBytes, maxWholeBodyBytes + 1, 200_000, 1 + random.IntN(1<<20)}
	c := transferCase{
		habit:      []string{readsFirst, headersFirst, acceptsFirst, echoesAtOnce}[random.IntN(4)],
		size:       sizes[random.IntN(len(sizes))],
		chunked:    coin(),
		expects:    coin(),
		halfCloses: coin(),
	}
	c.trailer, c.pauseAt = c.chunked && coin(), -1

	// The edge reads a short body whole, as the reference says.
	if isStreamed := c.chunked || c.size > maxWholeBodyBytes; isStreamed && c.habit != readsFirst && coin() {
		c.pauseAt = random.IntN(c.size)
	}
	return c
}

// gate is an empty reader that blocks until it is closed.
type gate chan struct{}

func (g gate) Read([]byte) (int, error) {
	<-g
	return 0, io.EOF
}

func (c transferCase) newRequest(base string, invited, responded gate) *http.Request {
	data := make([]byte, c.size)
	rand.NewChaCha8([32]byte{}).Read(data)
	body := io.MultiReader(invited, bytes.NewReader(data))
	if c.pauseAt >= 0 {
		body = io.MultiReader(invited, bytes.NewReader(data[:c.pauseAt]), responded, bytes.NewReader(data[c.pauseAt:]))
	}

	r := must(http.NewRequest(http.MethodPut, base+c.habit, body))
	r.ContentLength = int64(c.size)
	if c.chunked {
		r.ContentLength = -1
	}
	if c.trailer {
		r.Trailer = http.Header{"X-Sum": {"42"}}
	}
	if c.expects {
		r.Header.Set("Expect", "100-continue")
	}
	return r
}

// sendByHand speaks HTTP/1.1. Unlike [http.Transport], it sends the whole body whenever the response comes.
func (c transferCase) sendByHand(addr string) string {
	conn := must(net.Dial("tcp", addr)).(*net.TCPConn)
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(3 * time.Minute))

	invited, responded, sent := make(gate), make(gate), make(gate)
	go func() {
		defer close(sent)
		if c.newRequest("http://a.test", invited, responded).Write(conn) == nil && c.halfCloses {
			conn.CloseWrite()
		}
	}()
	defer func() { <-sent }()

	reader := bufio.NewReader(conn)
	if c.expects {
		reader.Peek(1)
	}
	close(invited)

	resp, err := http.ReadResponse(reader, nil)
	for err == nil && resp.StatusCode == http.StatusContinue {
		resp, err = http.ReadResponse(reader, nil)
	}
	close(responded)
	return describeResponse(resp, err)
}

func (c transferCase) sendWith(client *http.Client, url string) string {
	invited, responded := make(gate), make(gate)
	close(invited)
	resp, err := client.Do(c.newRequest(url, invited, responded))
	close(responded)
	return describeResponse(resp, err)
}

// Both ends see the same through the edge as over a direct connection, which is what a published port is.
func TestEdgePassesWhatAPortPasses(t *testing.T) {
	seeds := uint64(60)
	if testsize.IsFull() {
		seeds = 3000
	}

	e, task := startScriptedTask(t)
	e.eachVersion(func(version int, client *http.Client, url string) {
		for seed := range seeds {
			c := drawTransfer(rand.New(rand.NewPCG(seed, 0)))
			if version == 1 && c.expects {
				// Go's server begins no response to such a request while a read of its body waits.
				// The reference names that limit.
				c.pauseAt = -1
			}

			want := c.sendByHand(task.addr) + "; the task: " + task.next()
			checkText(t, "the direct connection", want, fmt.Sprintf("the task: %d bytes", c.size))

			var got string
			if version == 1 {
				got = c.sendByHand(e.plain)
			} else {
				got = c.sendWith(client, url)
			}
			if got += "; the task: " + task.next(); got != want {
				t.Fatalf("HTTP/%d, seed %d, %+v:\n got %s\nwant %s", version, seed, c, got, want)
			}
		}
	})
}

func TestRefusalOfAnUploadReachesTheClient(t *testing.T) {
	e, _ := startScriptedTask(t)
	c := transferCase{habit: refusesBody, size: 4 << 20, pauseAt: -1}
	e.eachVersion(func(version int, client *http.Client, url string) {
		for range 5 {
			if version == 1 {
				checkText(t, "HTTP/1.1", c.sendByHand(e.plain), "413 2 bytes")
			} else {
				checkText(t, fmt.Sprint("HTTP/", version), c.sendWith(client, url), "413 2 bytes")
			}
		}
	})
}

func TestBusyTaskGetsItsUpload(t *testing.T) {
	testsize.RequireFull(t)

	e, task := startScriptedTask(t)
	got := transferCase{habit: readsLate, size: 20e6, pauseAt: -1}.sendByHand(e.plain)
	checkText(t, "a task that reads after 75 s", got+task.next(), "200 0 bytes", "20000000 bytes")
}

func TestTaskLearnsThatTheClientOfAPostHasLeft(t *testing.T) {
	arrived, ended := make(gate), make(gate)
	e := startEdge(t, func(_ http.ResponseWriter, r *http.Request) {
		close(arrived)
		<-r.Context().Done()
		close(ended)
	})

	conn := must(net.Dial("tcp", e.plain))
	io.WriteString(conn, "POST / HTTP/1.1\r\nHost: a.test\r\n\r\n")
	<-arrived
	conn.Close()

	select {
	case <-ended:
	case <-time.After(halfCloseTimeout / 2):
		t.Error("the task still works on the request")
	}
}

func TestTrailersCannotReplaceHeaders(t *testing.T) {
	names := []string{"X-Sum", "X-Real-Ip", "X_forwarded_user", "Authorization", "X-Role"}
	request := "PUT " + readsFirst + " HTTP/1.1\nHost: a.test\nX-Role: guest\nTransfer-Encoding: chunked\nTrailer: " +
		strings.Join(names, ",") + "\n\n0\n" + strings.Join(names, ": 1\n") + ": 1\nX-Unannounced: 1\n\n"
	removal := httproute.Middleware{Headers: &httproute.Headers{CustomRequestHeaders: map[string]string{"X-Sum": ""}}}

	for want, middlewares := range map[string][]httproute.Middleware{"map[X-Sum:[1]]": nil, "map[]": {removal}} {
		e, task := startScriptedTask(t, middlewares...)
		e.sendRaw(request)
		checkText(t, "the trailers", task.next(), want)
	}
}
