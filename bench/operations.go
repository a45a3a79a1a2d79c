package bench

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/lab"
)

// The numbers of services in a stack of the usual size, and in one of ten times that.
const (
	usualStackSize = 20
	largeStackSize = 200
)

// measureOperations measures what the commands on a stack cost their client and the manager. The client's requests
// pass a proxy that counts them.
func measureOperations(ctx context.Context, tb *testbed, r *Report, _ int) error {
	counter, err := tb.startCountingProxy(ctx)
	if err != nil {
		return err
	}
	defer counter.server.Close()

	shoal := func(args ...string) (cost, error) {
		counter.requests.Store(0)
		counter.downloaded.Store(0)
		return tb.measureCost(func() error {
			return tb.runInApp(ctx, append([]string{tb.ownClient(), "--host", "unix://" + counter.socket}, args...)...)
		})
	}

	downCPU := map[int]time.Duration{}
	for _, size := range []int{1, usualStackSize, largeStackSize} {
		if err := tb.writeAppFile("compose.yaml", composeServices(size)); err != nil {
			return err
		}
		if _, err := shoal("deploy"); err != nil {
			return err
		}

		switch size {
		case 1:
			r.record("requests of a whole deploy of one service", "", float64(counter.requests.Load()))
			label, err := shoal("service", "update", "--label-add", "a=b", "many_s0")
			if err != nil {
				return err
			}
			r.record("service update of a label", "s", label.wall.Seconds())
		case largeStackSize:
			// In the project's folder, a restart also compares that folder with the stack.
			for _, where := range []string{"in its folder", "elsewhere"} {
				if _, err := shoal("compose", "-p", "many", "restart", "s0"); err != nil {
					return err
				}
				r.record(fmt.Sprintf("downloaded by the restart of one of %d services, %s", size, where), "kB",
					float64(counter.downloaded.Load())/1e3)

				if err := os.RemoveAll(filepath.Join(tb.appDir(), "compose.yaml")); err != nil {
					return err
				}
			}
			if err := tb.writeAppFile("compose.yaml", composeServices(size)); err != nil {
				return err
			}
		}

		down, err := shoal("compose", "down", "--yes")
		if err != nil {
			return err
		}

		downCPU[size] = down.daemons
		if size > 1 {
			r.recordCPU(fmt.Sprintf("compose down of %d services", size), down, 1)
		}
	}

	r.record(fmt.Sprintf("the daemon's CPU for compose down of %d services, to that of %d", largeStackSize, usualStackSize),
		"", downCPU[largeStackSize].Seconds()/downCPU[usualStackSize].Seconds())
	return nil
}

// composeServices returns a Compose file with that many services, on a network that has room for them.
func composeServices(count int) string {
	var file strings.Builder
	file.WriteString("name: many\nnetworks:\n  default: {ipam: {config: [{subnet: 10.200.0.0/22}]}}\nservices:\n")
	for i := range count {
		fmt.Fprintf(&file, "  s%d: {image: %s/%s}\n", i, lab.Registry, helloImage)
	}
	return file.String()
}

// countingProxy passes requests on to the first host's socket.
type countingProxy struct {
	server *http.Server
	socket string
	// downloaded counts the bytes of the responses' bodies.
	requests, downloaded atomic.Int64
}

func (tb *testbed) startCountingProxy(ctx context.Context) (*countingProxy, error) {
	p := &countingProxy{socket: filepath.Join(tb.host(1).Run, "counted.sock")}
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", p.socket)
	if err != nil {
		return nil, err
	}

	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "shoal"})
	proxy.Transport = &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", tb.host(1).Socket)
	}}
	proxy.ModifyResponse = func(resp *http.Response) error {
		p.requests.Add(1)
		resp.Body = countedBody{resp.Body, &p.downloaded}
		return nil
	}

	p.server = &http.Server{Handler: proxy, ReadHeaderTimeout: time.Minute}
	go p.server.Serve(listener) // it ends when the server is closed
	return p, nil
}

type countedBody struct {
	io.ReadCloser
	count *atomic.Int64
}

func (b countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.count.Add(int64(n))
	return n, err
}
