package proxy

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"testing"

	"github.com/quic-go/quic-go/http3"
	"golang.org/x/net/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/test/testsize"
)

// wrappers are the middlewares that stand between a stream and its client.
var wrappers = []httproute.Middleware{{Compress: &httproute.Compress{}}, {Headers: &httproute.Headers{FrameDeny: true}}}

// eachVersion calls do with a client and URL for HTTP/1.1, 2 and 3.
func (e *testEdge) eachVersion(do func(version int, c *http.Client, url string)) {
	for i, transport := range []http.RoundTripper{
		&http.Transport{TLSClientConfig: insecure.Clone()},
		&http.Transport{TLSClientConfig: insecure.Clone(), ForceAttemptHTTP2: true},
		&http3.Transport{TLSClientConfig: insecure.Clone()},
	} {
		client := &http.Client{Transport: transport}
		do(i+1, client, "https://"+[]string{e.secure, e.secure, e.quic}[i])
		client.CloseIdleConnections()
	}
}

func TestEventsArriveAtOnceAndEndWithTheClient(t *testing.T) {
	ended := make(chan struct{})
	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		io.WriteString(w, "data: 1\n\n")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
		ended <- struct{}{}
	}, wrappers...)

	e.eachVersion(func(version int, c *http.Client, url string) {
		resp := must(c.Get(url))
		line := must(bufio.NewReader(resp.Body).ReadString('\n'))
		if line != "data: 1\n" || resp.ProtoMajor != version {
			t.Errorf("HTTP/%d: %q over %s", version, line, resp.Proto)
		}

		resp.Body.Close()
		<-ended
	})
}

func TestLargeUpload(t *testing.T) {
	size := int64(4 << 20)
	if testsize.IsFull() {
		size = 10e9
	}

	zeros := must(os.Open("/dev/zero"))
	defer zeros.Close()

	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, must(io.Copy(io.Discard, r.Body))) })
	e.eachVersion(func(version int, c *http.Client, url string) {
		t.Run(fmt.Sprint("HTTP", version), func(t *testing.T) {
			resp := must(c.Post(url, "", io.LimitReader(zeros, size)))
			defer resp.Body.Close()

			if got := string(must(io.ReadAll(resp.Body))); got != fmt.Sprint(size) {
				t.Errorf("the task got %s bytes of %d", got, size)
			}
		})
	})
}

func TestWebSocketOutlivesItsRoute(t *testing.T) {
	e := startEdge(t, websocket.Handler(func(c *websocket.Conn) { io.Copy(c, c) }).ServeHTTP, wrappers...)
	config := must(websocket.NewConfig("wss://a.test/", "https://a.test"))
	conn := must(websocket.NewClient(config, must(tls.Dial("tcp", e.secure, insecure))))
	defer conn.Close()

	e.config.Routes = nil
	e.apply()

	var got string
	must(io.WriteString(conn, "ping"))
	if err := websocket.Message.Receive(conn, &got); got != "ping" {
		t.Error(got, err)
	}
}

func TestGRPC(t *testing.T) {
	server, service := grpc.NewServer(), health.NewServer()
	healthpb.RegisterHealthServer(server, service)
	e := startEdge(t, server.ServeHTTP, wrappers...)
	e.config.Routes[0].Upstream.Scheme = "h2c"
	e.apply()

	conn := must(grpc.NewClient("passthrough:///"+e.secure,
		grpc.WithTransportCredentials(credentials.NewTLS(insecure)), grpc.WithNoProxy()))
	defer conn.Close()

	client := healthpb.NewHealthClient(conn)
	_, err := client.Check(t.Context(), &healthpb.HealthCheckRequest{Service: "unknown"})
	if status.Code(err) != codes.NotFound {
		t.Errorf("the status in the trailers became %v", err)
	}

	stream := must(client.Watch(t.Context(), &healthpb.HealthCheckRequest{}))
	for _, want := range []string{"SERVING", "NOT_SERVING"} {
		if got := must(stream.Recv()).Status.String(); got != want {
			t.Errorf("%s, want %s", got, want)
		}
		service.Shutdown()
	}
}

// A gRPC server reports an immediate error in headers that also end the stream.
func TestGRPCErrorWithoutABody(t *testing.T) {
	e := startEdge(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Grpc-Status", "7")
		w.Header()["Content-Length"] = nil
	})
	e.config.Routes[0].Upstream.Scheme = "h2c"
	e.apply()

	conn := must(grpc.NewClient("passthrough:///"+e.secure,
		grpc.WithTransportCredentials(credentials.NewTLS(insecure)), grpc.WithNoProxy()))
	defer conn.Close()

	for range 20 {
		_, err := healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{})
		if status.Code(err) != codes.PermissionDenied {
			t.Fatal(err)
		}
	}
}
