package bench

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// edgeClients send requests at once: each on a connection of its own over HTTP/1.1, all on one over HTTP/2.
	edgeClients = 64
	// edgeWarmRequests of each client open the connections, and are not measured.
	edgeWarmRequests  = 1
	edgeResponseBytes = 1 << 10
)

// edgeLoad is a kind of request, and how many of them are measured.
type edgeLoad struct {
	version   int // 1 is HTTP/1.1 without TLS, and 2 is HTTP/2 with it
	bodyBytes int // 0 makes it a GET
	requests  int // of each client in a turn
	turns     int
}

var edgeLoads = []edgeLoad{
	{1, 0, 25, 8}, {2, 0, 25, 8},
	{1, 1 << 10, 20, 4}, {2, 1 << 10, 20, 4},
	{1, 64 << 10, 6, 4}, {2, 64 << 10, 6, 4},
	{1, 1 << 20, 1, 2}, {2, 1 << 20, 1, 2},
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

// measure adds the CPU time that each proxy takes for one request, in user space and in the kernel. They take short
// turns, because the speed of a virtual machine changes within seconds.
func (l edgeLoad) measure(ctx context.Context, proxies []*runningProxy, r *Report) error {
	var senders []*loadSender
	for _, p := range proxies {
		s := newLoadSender(l, p)
		defer s.transport.CloseIdleConnections()

		// The first request is alone, or each client would start a handshake of its own.
		if err := s.send(ctx, 1, 1); err != nil {
			return err
		}
		if err := s.send(ctx, edgeClients, edgeWarmRequests); err != nil {
			return err
		}

		senders = append(senders, s)
	}

	before, err := readCPUTimes(proxies)
	if err != nil {
		return err
	}

	for range l.turns {
		for _, i := range rand.Perm(len(senders)) {
			if err := senders[i].send(ctx, edgeClients, l.requests); err != nil {
				return err
			}
		}
	}

	after, err := readCPUTimes(proxies)
	if err != nil {
		return err
	}

	requests := float64(l.turns * edgeClients * l.requests)
	for i, p := range proxies {
		r.Add(p.name, "CPU per "+l.name(), "µs", (after[i]-before[i]).Seconds()*1e6/requests)
	}
	return nil
}

func readCPUTimes(proxies []*runningProxy) (times []time.Duration, err error) {
	for _, p := range proxies {
		used, err := CPUTime(p.pid)
		if err != nil {
			return nil, err
		}
		times = append(times, used)
	}
	return times, nil
}

// loadSender holds the connections of one load to one proxy.
type loadSender struct {
	load      edgeLoad
	proxy     *runningProxy
	url       string
	body      []byte
	transport *http.Transport
}

func newLoadSender(l edgeLoad, p *runningProxy) *loadSender {
	s := &loadSender{load: l, proxy: p, body: make([]byte, l.bodyBytes)}
	s.url = map[int]string{1: "http://" + p.plain, 2: "https://" + p.secure}[l.version]
	s.transport = &http.Transport{
		TLSClientConfig:     &tls.Config{InsecureSkipVerify: true},
		ForceAttemptHTTP2:   true,
		MaxIdleConnsPerHost: edgeClients,
	}
	return s
}

// send has clients send requests each, and waits for them.
func (s *loadSender) send(ctx context.Context, clients, requests int) error {
	var group errgroup.Group
	for range clients {
		group.Go(func() (err error) {
			for i := 0; i < requests && err == nil; i++ {
				err = s.sendOne(ctx)
			}
			return err
		})
	}

	s.proxy.requests += clients * requests
	if err := group.Wait(); err != nil {
		return fmt.Errorf("%s, %s: %w", s.proxy.name, s.load.name(), err)
	}
	return nil
}

func (s *loadSender) sendOne(ctx context.Context) error {
	method := http.MethodGet
	if len(s.body) > 0 {
		method = http.MethodPost
	}

	req, err := http.NewRequestWithContext(ctx, method, s.url, bytes.NewReader(s.body))
	if err != nil {
		return err
	}

	resp, err := s.transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	n, err := io.Copy(io.Discard, resp.Body)
	if n != edgeResponseBytes || resp.StatusCode != http.StatusOK || resp.ProtoMajor != s.load.version {
		return fmt.Errorf("%s %s with %d bytes", resp.Proto, resp.Status, n)
	}

	return err
}
