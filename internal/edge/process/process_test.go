package process

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quic-go/quic-go/http3"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/edge/proxy"
)

// addrEnv makes the test binary stand in for shoal-edge, with HTTP on this address and HTTPS on a free port.
const addrEnv = "SHOAL_TEST_EDGE"

var quiet = slog.New(slog.DiscardHandler)

func TestMain(m *testing.M) {
	addr := os.Getenv(addrEnv)
	if addr == "" {
		inheritedEnv = append(inheritedEnv, addrEnv, "GORACE")
		os.Exit(m.Run())
	}

	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute) // in case the test crashes
	defer cancel()

	_ = Run(ctx, proxy.New(quiet), Options{Control: os.Args[2], HTTPAddr: addr, HTTPSAddr: "127.0.0.1:0"})
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func superviseAt(t *testing.T, addr string) *Supervisor {
	t.Setenv(addrEnv, addr)
	s := NewSupervisor(must(os.Executable()), filepath.Join(t.TempDir(), "s"), quiet)
	t.Cleanup(func() {
		if err := s.stopEdge(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// edgeURLs asks the running edge for its sockets, like a successor that then gives up.
func edgeURLs(s *Supervisor) (plain, quic string) {
	conn := must(dialControl(s.control))
	defer conn.Close()

	all := must(requestSockets(conn))
	for _, socket := range []io.Closer{all.control, all.plain, all.secure, all.quic} {
		socket.Close()
	}

	return "http://" + all.plain.Addr().String(), "https://" + all.quic.LocalAddr().String()
}

// newClient returns a client for HTTP/1.1 or, with an https URL, HTTP/3.
func newClient(url string) *http.Client {
	if strings.HasPrefix(url, "https:") {
		return &http.Client{Transport: &http3.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	}
	return &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
}

func waitForToken(t *testing.T, url, want string) {
	t.Helper()
	deadline := time.Now().Add(2 * time.Minute)
	for range time.Tick(20 * time.Millisecond) {
		var got []byte
		client := newClient(url)
		resp, err := client.Get(url + httproute.ProbePath)
		if err == nil {
			got, err = io.ReadAll(resp.Body)
			resp.Body.Close()
		}
		client.CloseIdleConnections()

		if string(got) == want {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s: %q, %v, want %q", url, got, err, want)
		}
	}
}

func TestHandoverKeepsStreams(t *testing.T) {
	streaming, finish := context.WithCancel(t.Context())
	task := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, "first")
		w.(http.Flusher).Flush()
		<-streaming.Done()
		fmt.Fprint(w, "last")
	}))
	defer task.Close()
	defer finish()

	addr := netip.MustParseAddrPort(task.Listener.Addr().String())
	upstream := httproute.Upstream{Services: []string{"web"}, Port: addr.Port(), Scheme: "http"}
	s := superviseAt(t, "127.0.0.1:0")
	s.Apply(&httproute.Config{
		Routes:   []httproute.Route{{Rule: "Path(`/`)", HTTP: true, HTTPS: true, Upstream: upstream}},
		Backends: map[string][]netip.Addr{"web": {addr.Addr()}},
	})

	plain, quic := edgeURLs(s)
	var streams []*bufio.Reader
	for _, url := range []string{plain, quic} {
		stream := bufio.NewReader(must(newClient(url).Get(url)).Body)
		must(stream.ReadString('\n'))
		streams = append(streams, stream)
	}

	for _, token := range []string{"second", "third"} {
		if err := s.startEdge(&httproute.Config{Token: token}); err != nil {
			t.Fatal(err)
		}
		waitForToken(t, plain, token)
	}

	finish()
	for i, stream := range streams {
		if rest, err := io.ReadAll(stream); string(rest) != "last" || err != nil {
			t.Errorf("stream %d: %q, %v", i, rest, err)
		}
	}

	waitForToken(t, quic, "third")
}

func TestBrokenUpgrade(t *testing.T) {
	s := superviseAt(t, "127.0.0.1:0")
	s.Apply(&httproute.Config{Token: "first"})

	next := NewSupervisor("/bin/false", s.control, quiet)
	plain, _ := edgeURLs(s)
	for _, token := range []string{"second", "third"} {
		next.Apply(&httproute.Config{Token: token})
		waitForToken(t, plain, token)
	}

	if problem := next.Health().Problem; !strings.Contains(problem, "the former version keeps serving") {
		t.Error(problem)
	}
}

func TestPortInUse(t *testing.T) {
	other := must(net.Listen("tcp", "127.0.0.1:0"))
	defer other.Close()

	s := superviseAt(t, other.Addr().String())
	s.Apply(&httproute.Config{})
	if problem := s.Health().Problem; !strings.Contains(problem, "address already in use: stop the program") {
		t.Error(problem)
	}

	t.Setenv(addrEnv, "127.0.0.1:0")
	s.sync()
	if problem := s.Health().Problem; problem != "" {
		t.Error(problem)
	}
}

func TestAHungEdgeIsReplaced(t *testing.T) {
	s := superviseAt(t, "127.0.0.1:0")
	s.Apply(&httproute.Config{Token: "new"})
	if err := s.startEdge(&httproute.Config{Token: "hung"}); err != nil { // it inherits the control socket
		t.Fatal(err)
	}

	conn := must(dialControl(s.control))
	pid := int(must(syscall.GetsockoptUcred(must(descriptorOf(conn)), syscall.SOL_SOCKET, syscall.SO_PEERCRED)).Pid)
	conn.Close()

	hung := must(os.FindProcess(pid))
	defer hung.Kill()
	hung.Signal(syscall.SIGSTOP)
	unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WSTOPPED, nil)

	s.timeout = time.Millisecond
	for range maxTimeouts {
		s.sync()
		if problem := s.Health().Problem; !strings.Contains(problem, "timeout") {
			t.Fatalf("problem %q, want a timeout", problem)
		}
	}

	s.timeout = time.Minute
	for deadline := time.Now().Add(s.timeout); s.Health().Problem != ""; s.sync() {
		if time.Now().After(deadline) {
			t.Fatal(s.Health().Problem)
		}
	}

	plain, _ := edgeURLs(s)
	waitForToken(t, plain, "new")
}

func TestAnOlderProcessGetsNoRouteThatItWouldMisread(t *testing.T) {
	s := NewSupervisor(must(os.Executable()), filepath.Join(t.TempDir(), "s"), quiet)
	listener := must(net.Listen("unix", s.control))
	defer listener.Close()

	configs := make(chan *httproute.Config, 2)
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			var req request
			if readMessage(conn, &req) == nil && req.Config != nil {
				configs <- req.Config
			}
			writeMessage(conn, response{Program: must(identifyProgram(s.program))})
			conn.Close()
		}
	}()

	s.Apply(&httproute.Config{Routes: []httproute.Route{{Rule: "Path(`/`)", RawPath: true}}})
	if routes := (<-configs).Routes; len(routes) > 0 {
		t.Errorf("it got %+v, want no route", routes)
	}
}
