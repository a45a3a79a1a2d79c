package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quic-go/quic-go/http3"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/test/testsize"
)

const (
	capBytes = 512 << 20
	// loadPeriod is how long a load is held once it is sent.
	loadPeriod = 3 * time.Second
)

// cappedEdge is bin/shoal-edge in a cgroup of its own, in front of a task that never responds to /hang.
type cappedEdge struct {
	cmd           *exec.Cmd
	plain, secure string
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func freeAddress() string {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	return l.Addr().String()
}

func createCgroup(t *testing.T) string {
	parent, limit := "/sys/fs/cgroup/memory", "memory.limit_in_bytes"
	if _, err := os.Stat(parent); err != nil {
		parent, limit = "/sys/fs/cgroup", "memory.max"
	}

	dir := must(os.MkdirTemp(parent, "shoal-edge-test"))
	t.Cleanup(func() { os.Remove(dir) })
	if err := os.WriteFile(filepath.Join(dir, limit), fmt.Append(nil, capBytes), 0); err != nil {
		t.Fatal(err)
	}

	return dir
}

func startCappedEdge(t *testing.T) *cappedEdge {
	task := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hang" {
			clear(r.Header)
			io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
		}
	}))
	t.Cleanup(task.Close)

	e := &cappedEdge{plain: freeAddress(), secure: freeAddress()}
	e.cmd = exec.CommandContext(t.Context(), "sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, createCgroup(t),
		"../../bin/shoal-edge", "-control", filepath.Join(t.TempDir(), "s"), "-http", e.plain, "-https", e.secure)
	e.cmd.Stderr = t.Output()
	e.cmd.Stdin = strings.NewReader(fmt.Sprintf(`{"Backends": {"a": ["127.0.0.1"], "b": ["127.0.0.1"]}, "Routes": [
		{"Rule": "Path(\"/\")", "HTTP": true, "Upstream": {"Services": ["a"], "Port": %d, "Scheme": "http"}},
		{"Rule": "Path(\"/hang\")", "HTTP": true, "HTTPS": true,
			"Upstream": {"Services": ["b"], "Port": %[1]d, "Scheme": "http"}}
	]}`, task.Listener.Addr().(*net.TCPAddr).Port))

	stdout := must(e.cmd.StdoutPipe())
	if err := e.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { e.cmd.Wait() })

	if line, err := bufio.NewReader(stdout).ReadString('\n'); err != nil || strings.Contains(line, "Error") {
		t.Fatal(line, err)
	}

	return e
}

// load occupies an edge until ctx is done. It returns once it has sent everything.
type load func(ctx context.Context, e *cappedEdge) error

func connections(count int, text string) load {
	return func(ctx context.Context, e *cappedEdge) error {
		var senders errgroup.Group
		senders.SetLimit(64)
		for range count {
			senders.Go(func() error {
				conn, err := new(net.Dialer).DialContext(ctx, "tcp", e.plain)
				if err == nil {
					context.AfterFunc(ctx, func() { conn.Close() })
					io.WriteString(conn, text) // fails if the connection is shed
				}
				return err
			})
		}
		return senders.Wait()
	}
}

// streams sends 100 requests with the header over each of 60 connections of an HTTP version.
func streams(version int, header http.Header) load {
	return func(ctx context.Context, e *cappedEdge) error {
		var transports []http.RoundTripper
		for range 60 {
			config := &tls.Config{InsecureSkipVerify: true}
			client := http.Client{Transport: &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true}}
			if version == 3 {
				client.Transport = &http3.Transport{TLSClientConfig: config}
			}
			if _, err := client.Head("https://" + e.secure); err != nil {
				return err
			}

			transports = append(transports, client.Transport)
		}

		var sent sync.WaitGroup
		for i := range 100 * len(transports) {
			sent.Add(1)
			done := sync.OnceFunc(sent.Done)
			traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: done})
			req := must(http.NewRequestWithContext(traced, http.MethodGet, "https://"+e.secure+"/hang", nil))
			req.Header = header
			go func() {
				defer done()
				transports[i%len(transports)].RoundTrip(req)
			}()
		}

		sent.Wait()
		return nil
	}
}

// visit sends requests over one connection from another address than the load's, until ctx is done.
func (e *cappedEdge) visit(ctx context.Context) (slowest time.Duration, err error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	conn, err := dialer.Dial("tcp", e.plain)
	if err != nil {
		return 0, err
	}
	defer conn.Close()

	for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
		begin := time.Now()
		conn.SetDeadline(begin.Add(time.Minute))
		io.WriteString(conn, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
		if resp, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || resp.StatusCode != http.StatusOK {
			return slowest, fmt.Errorf("the visitor got %v, %v", resp, err)
		}

		slowest = max(slowest, time.Since(begin))
	}

	return slowest, nil
}

func TestAVisitorIsServedUnderAMemoryCap(t *testing.T) {
	testsize.RequireFull(t)

	const hang = "GET /hang HTTP/1.1\r\nHost: a\r\n"
	large := strings.Repeat("x", 60_000)
	var many strings.Builder
	for i := range 8000 {
		fmt.Fprintf(&many, "%x:\r\n", i)
	}

	for name, send := range map[string]load{
		"idle":               connections(10_000, "GET /.well-known/shoal/edge HTTP/1.1\r\nHost: a\r\n\r\n"),
		"unfinished headers": connections(10_000, hang+"X: "+large),
		"oversized headers":  connections(5000, hang+"X: "+large+large),
		"many headers":       connections(2000, hang+many.String()+"\r\n"),
		"stalled bodies":     connections(6000, hang+"Content-Length: 99999\r\n\r\n"+large),
		"stalled short ones": connections(10_000, hang+"Content-Length: 65536\r\n\r\n"+large),
		"HTTP2":              streams(2, http.Header{"X": {large}}),
		"HTTP3":              streams(3, http.Header{"X": {large}}),
	} {
		t.Run(name, func(t *testing.T) {
			e := startCappedEdge(t)
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()

			var sender errgroup.Group
			sender.Go(func() error {
				defer func() { time.AfterFunc(loadPeriod, cancel) }()
				return send(ctx, e)
			})

			slowest, err := e.visit(ctx)
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", e.cmd.Process.Pid))
			_, peak, alive := strings.Cut(string(status), "VmHWM:")
			if err := errors.Join(err, sender.Wait()); err != nil || !alive {
				t.Fatalf("%v (the edge is alive: %t)", err, alive)
			}

			t.Logf("peak %s KiB; the slowest visit took %s", strings.Fields(peak)[0], slowest.Round(time.Millisecond))
		})
	}
}
