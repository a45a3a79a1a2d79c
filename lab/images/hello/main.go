// Command hello is the web server in the lab's hello image. Its responses identify the server and the client.
//
//	GET /              hostname, version, client address and request headers, as "name: value" lines
//	GET /healthz       200 "ok"
//	GET /slow?ms=N     the same as / after N milliseconds, 1000 by default and 60000 at most
//	GET /zeros?bytes=N N zero bytes, 1 MiB by default and 16 GiB at most
//	GET /events        one server-sent event, on a stream that stays open
//	gRPC               an empty reply to grpc.health.v1.Health/Check, over HTTP/2 without TLS
//	UDP                replies to any datagram with hostname, version and client address
//
// The flags -status, -delay, -start-delay and -redis make it a bad release, or one with a database; see release.go.
//
// On SIGTERM it finishes the requests in flight and exits. With -check it probes a running server and exits with 0 or
// 1, because the image has no other program to use as a health check.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// version is set by the linker.
var version = "dev"

const (
	slowDefault = time.Second
	slowMax     = time.Minute

	zerosDefault = 1 << 20
	zerosMax     = 16 << 30
	// acceptGracePeriod is how long connections are still accepted after SIGTERM.
	acceptGracePeriod = 100 * time.Millisecond
	// drainTimeout limits the wait for requests in flight. It exceeds the slowest allowed request.
	drainTimeout = slowMax + 10*time.Second
)

func main() {
	log.SetFlags(0)
	addr := flag.String("addr", ":80", "`address` to listen on, TCP and UDP")
	check := flag.Bool("check", false, "ask the server on this address for its health and exit")
	release.addFlags()
	flag.Parse()

	if *check {
		if err := probe(*addr); err != nil {
			log.Fatal(err)
		}

		return
	}

	time.Sleep(release.startDelay)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if err := serve(ctx, *addr); err != nil {
		log.Fatal(err)
	}
}

// serve serves until ctx is canceled, then drains the requests in flight.
func serve(ctx context.Context, addr string) error {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}

	udp, err := net.ListenPacket("udp", addr)
	if err != nil {
		return err
	}
	defer udp.Close()

	go echo(udp)
	srv := &http.Server{Handler: handler(), ReadHeaderTimeout: 10 * time.Second, Protocols: new(http.Protocols)}
	srv.Protocols.SetHTTP1(true)
	srv.Protocols.SetUnencryptedHTTP2(true)

	served := make(chan error, 1)
	go func() { served <- srv.Serve(l) }()

	host, _ := os.Hostname()
	log.Printf("hello %s on %s listens on %s", version, host, addr)
	select {
	case err := <-served:
		return err
	case <-ctx.Done():
	}

	log.Print("hello drains")
	// A connection established before the signal may still be in the backlog, and Shutdown would not wait for it.
	select {
	case err := <-served:
		return err
	case <-time.After(acceptGracePeriod):
	}

	drain, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	if err := srv.Shutdown(drain); err != nil {
		return fmt.Errorf("drain: %w", err)
	}

	log.Print("hello ends")
	return nil
}

func handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /slow", func(w http.ResponseWriter, r *http.Request) {
		ms, ok := intParam(w, r, "ms", int(slowDefault.Milliseconds()), int(slowMax.Milliseconds()))
		if !ok {
			return
		}

		select {
		case <-time.After(time.Duration(ms) * time.Millisecond):
			serveHello(w, r)
		case <-r.Context().Done():
		}
	})
	mux.HandleFunc("GET /zeros", func(w http.ResponseWriter, r *http.Request) {
		n, ok := intParam(w, r, "bytes", zerosDefault, zerosMax)
		if !ok {
			return
		}

		w.Header().Set("Content-Length", strconv.Itoa(n))
		for block := make([]byte, 256<<10); n > 0; {
			k, err := w.Write(block[:min(n, len(block))])
			if err != nil {
				return
			}

			n -= k
		}
	})
	mux.HandleFunc("GET /{$}", release.serve)
	mux.HandleFunc("GET /events", serveEvents)
	mux.HandleFunc("POST /grpc.health.v1.Health/Check", serveGRPC)
	return mux
}

func serveEvents(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	io.WriteString(w, "data: hello\n\n")
	w.(http.Flusher).Flush()
	<-r.Context().Done()
}

func serveGRPC(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor != 2 {
		w.WriteHeader(http.StatusHTTPVersionNotSupported)
		return
	}

	io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "application/grpc")
	w.Write(make([]byte, 5)) // the prefix of a message without bytes
	w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
}

// intParam returns an integer query parameter, or fallback if it is absent. If it is invalid, intParam responds with
// 400 and returns false.
func intParam(w http.ResponseWriter, r *http.Request, name string, fallback, limit int) (n int, ok bool) {
	v := r.FormValue(name)
	if v == "" {
		return fallback, true
	}

	n, err := strconv.Atoi(v)
	if err != nil || n < 0 || n > limit {
		http.Error(w, fmt.Sprintf("%s must be a number from 0 to %d, not %q", name, limit, v), http.StatusBadRequest)
		return 0, false
	}

	return n, true
}

// serveHello responds with the identity lines and the request's headers.
func serveHello(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	log.Printf("%s %s from %s", r.Method, r.URL.Path, r.RemoteAddr)
	io.WriteString(w, identity(r.RemoteAddr))
	names := make([]string, 0, len(r.Header))
	for n := range r.Header {
		names = append(names, n)
	}

	slices.Sort(names)
	fmt.Fprintf(w, "host: %s\n", r.Host)
	for _, n := range names {
		fmt.Fprintf(w, "%s: %s\n", strings.ToLower(n), strings.Join(r.Header[n], ", "))
	}
}

// identity returns the lines that identify this server and the client.
func identity(remote string) string {
	host, _ := os.Hostname()
	addr, port, err := net.SplitHostPort(remote)
	if err != nil {
		addr = remote
	}
	return fmt.Sprintf("hostname: %s\nversion: %s\nclient: %s\nclient-port: %s\n", host, version, addr, port)
}

// echo replies to datagrams until c is closed.
func echo(c net.PacketConn) {
	buf := make([]byte, 1<<16)
	for {
		_, from, err := c.ReadFrom(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue // an ICMP error for an earlier reply, such as port unreachable
		}

		_, _ = c.WriteTo([]byte(identity(from.String())), from)
	}
}

// probe calls /healthz on the server at addr.
func probe(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return err
	}

	if host == "" {
		host = "127.0.0.1"
	}

	c := http.Client{Timeout: 3 * time.Second}
	resp, err := c.Get("http://" + net.JoinHostPort(host, port) + "/healthz")
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("/healthz: %s", resp.Status)
	}

	return nil
}
