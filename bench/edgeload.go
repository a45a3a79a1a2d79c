package bench

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"

	"golang.org/x/sync/errgroup"
)

const (
	// edgeClients send requests at once: each on a connection of its own over HTTP/1.1, all on one over HTTP/2.
	edgeClients = 64
	// edgeWarmRequests of each client open the connections, and are not measured.
	edgeWarmRequests  = 2
	edgeResponseBytes = 1 << 10
)

// edgeLoad is a kind of request, and how many of them are measured.
type edgeLoad struct {
	version   int // 1 is HTTP/1.1 without TLS, and 2 is HTTP/2 with it
	bodyBytes int // 0 makes it a GET
	requests  int // of each client
}

var edgeLoads = []edgeLoad{
	{1, 0, 150}, {2, 0, 150},
	{1, 1 << 10, 80}, {2, 1 << 10, 80},
	{1, 64 << 10, 25}, {2, 64 << 10, 25},
	{1, 1 << 20, 2}, {2, 1 << 20, 2},
}

var edgeResponse = make([]byte, edgeResponseBytes)

// answerLoad is the server behind the proxies.
func answerLoad(w http.ResponseWriter, r *http.Request) {
	if _, err := io.Copy(io.Discard, r.Body); err == nil {
		_, _ = w.Write(edgeResponse) // the client checks what arrives
	}
}

func (l edgeLoad) name() string {
	version := map[int]string{1: "HTTP/1.1", 2: "HTTP/2"}[l.version]
	if l.bodyBytes == 0 {
		return "GET, " + version
	}
	return fmt.Sprintf("POST of %d KiB, %s", l.bodyBytes>>10, version)
}

// measure adds the CPU time that p takes for one request, in user space and in the kernel.
func (l edgeLoad) measure(ctx context.Context, p *runningProxy, r *Report) error {
	transport := &http.Transport{
		TLSClientConfig:     &tls.Config{InsecureSkipVerify: true},
		ForceAttemptHTTP2:   true,
		MaxIdleConnsPerHost: edgeClients,
	}
	defer transport.CloseIdleConnections()

	url := "http://" + p.plain
	if l.version == 2 {
		url = "https://" + p.secure
	}

	// The first request is alone, or each client would start a handshake of its own.
	if err := l.send(ctx, transport, url, 1, 1); err != nil {
		return err
	}
	if err := l.send(ctx, transport, url, edgeClients, edgeWarmRequests); err != nil {
		return err
	}

	before, err := CPUTime(p.pid)
	if err != nil {
		return err
	}
	if err := l.send(ctx, transport, url, edgeClients, l.requests); err != nil {
		return err
	}

	after, err := CPUTime(p.pid)
	p.requests += 1 + edgeClients*(edgeWarmRequests+l.requests)
	r.Add(p.name, "CPU per "+l.name(), "µs", (after-before).Seconds()*1e6/float64(edgeClients*l.requests))
	return err
}

func (l edgeLoad) send(ctx context.Context, transport http.RoundTripper, url string, clients, requests int) error {
	body := make([]byte, l.bodyBytes)
	var group errgroup.Group
	for range clients {
		group.Go(func() (err error) {
			for i := 0; i < requests && err == nil; i++ {
				err = l.sendOne(ctx, transport, url, body)
			}
			return err
		})
	}
	return group.Wait()
}

func (l edgeLoad) sendOne(ctx context.Context, transport http.RoundTripper, url string, body []byte) error {
	method := http.MethodGet
	if len(body) > 0 {
		method = http.MethodPost
	}

	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}

	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	n, err := io.Copy(io.Discard, resp.Body)
	if n != edgeResponseBytes || resp.StatusCode != http.StatusOK || resp.ProtoMajor != l.version {
		return fmt.Errorf("%s: %s %s with %d bytes", l.name(), resp.Proto, resp.Status, n)
	}

	return err
}
