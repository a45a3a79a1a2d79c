package httpapi_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"golang.org/x/net/websocket"

	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/engine"
)

// startContainer starts a container named "box" that sleeps, and returns a client.
func startContainer(t *testing.T, e engine.Engine, o ...client.Opt) *client.Client {
	t.Helper()
	runContainer(t, e, "sleep", container.Config{})
	c, _ := newClient(t, engineHandler(e), o...)
	return c
}

func TestClientExec(t *testing.T) {
	for _, version := range []string{"1.56", "1.44"} {
		t.Run(version, func(t *testing.T) {
			e := newSpy()
			c, ctx := startContainer(t, e, client.WithAPIVersion(version)), t.Context()
			x, err := c.ExecCreate(ctx, "box", client.ExecCreateOptions{
				Cmd:          []string{"print hi; warn warned; exit 3"},
				AttachStdout: true,
				AttachStderr: true,
				User:         "fish",
				Env:          []string{"A=b"},
				WorkingDir:   "/tmp",
				Privileged:   true,
			})
			if err != nil {
				t.Fatal(err)
			}

			r := e.exec
			if r.User != "fish" || r.WorkingDir != "/tmp" || !r.Privileged || len(r.Env) != 1 {
				t.Errorf("the engine got %+v", r)
			}

			conn, err := c.ExecAttach(ctx, x.ID, client.ExecAttachOptions{})
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()

			if media, ok := conn.MediaType(); !ok || media != "application/vnd.docker.multiplexed-stream" {
				t.Errorf("media type %q", media)
			}

			var out, errOut bytes.Buffer
			if _, err := stdcopy.StdCopy(&out, &errOut, conn.Reader); err != nil {
				t.Fatal(err)
			}

			if out.String() != "hi\n" || errOut.String() != "warned\n" {
				t.Errorf("%q, %q", out.String(), errOut.String())
			}

			i, err := c.ExecInspect(ctx, x.ID, client.ExecInspectOptions{})
			if err != nil || i.ExitCode != 3 || i.Running {
				t.Errorf("inspect %+v, %v", i, err)
			}

			if _, err := c.ExecStart(ctx, x.ID, client.ExecStartOptions{Detach: true}); !errdefs.IsConflict(err) {
				t.Errorf("second start: %v", err)
			}

			if _, err := c.ExecResize(ctx, x.ID, client.ExecResizeOptions{
				Height: 24,
				Width:  80,
			}); err != nil || e.size != [2]uint{24, 80} {
				t.Errorf("resize: %v, %v", e.size, err)
			}
		})
	}
}

// TestClientExecInput half-closes the connection and still reads all output.
func TestClientExecInput(t *testing.T) {
	c, ctx := startContainer(t, apitest.NewEngine()), t.Context()
	x, err := c.ExecCreate(ctx, "box", client.ExecCreateOptions{
		Cmd:          []string{"cat"},
		AttachStdin:  true,
		AttachStdout: true,
		TTY:          true,
	})
	if err != nil {
		t.Fatal(err)
	}

	conn, err := c.ExecAttach(ctx, x.ID, client.ExecAttachOptions{
		TTY:         true,
		ConsoleSize: client.ConsoleSize{Height: 5, Width: 6},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	input := strings.Repeat("0123456789abcde\n", 1<<16)
	sent := make(chan error, 1)
	go func() {
		_, err := io.WriteString(conn.Conn, input)
		if cerr := conn.CloseWrite(); err == nil {
			err = cerr
		}

		sent <- err
	}()
	got, err := io.ReadAll(conn.Reader)
	if err != nil || string(got) != input {
		t.Errorf("%d of %d bytes came back, %v", len(got), len(input), err)
	}

	if err := <-sent; err != nil {
		t.Error(err)
	}
}

func TestClientExecMissing(t *testing.T) {
	c, ctx := startContainer(t, apitest.NewEngine()), t.Context()
	x, err := c.ExecCreate(ctx, "box", client.ExecCreateOptions{Cmd: []string{"missing"}, AttachStdout: true})
	if err != nil {
		t.Fatal(err)
	}

	conn, err := c.ExecAttach(ctx, x.ID, client.ExecAttachOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	var out bytes.Buffer
	if _, err := stdcopy.StdCopy(&out, io.Discard, conn.Reader); err != nil {
		t.Fatal(err)
	}

	want := `OCI runtime exec failed: exec failed: unable to start container process: exec: "missing": executable file not found in $PATH: unknown` + "\r\n"
	if diff := cmp.Diff(want, out.String()); diff != "" {
		t.Error(diff)
	}

	if i, err := c.ExecInspect(ctx, x.ID, client.ExecInspectOptions{}); err != nil || i.ExitCode != 127 {
		t.Errorf("inspect %+v, %v", i, err)
	}

	// A detached exec has no stream, so it gets an HTTP error.
	x, err = c.ExecCreate(ctx, "box", client.ExecCreateOptions{Cmd: []string{"missing"}})
	if err != nil {
		t.Fatal(err)
	}

	_, err = c.ExecStart(ctx, x.ID, client.ExecStartOptions{Detach: true})
	if err == nil || !strings.Contains(err.Error(), "executable file not found in $PATH") {
		t.Errorf("detached: %v", err)
	}

	_, err = c.ExecCreate(ctx, "nobody", client.ExecCreateOptions{Cmd: []string{"x"}})
	if !errdefs.IsNotFound(err) {
		t.Errorf("exec in a missing container: %v", err)
	}

	if _, err := c.ExecAttach(ctx, "nothing", client.ExecAttachOptions{}); err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("start of a missing exec: %v", err)
	}
}

func TestClientAttach(t *testing.T) {
	for _, tty := range []bool{false, true} {
		t.Run(fmt.Sprint("tty ", tty), func(t *testing.T) {
			e := newSpy()
			runContainer(t, e, "print out; warn err; cat", container.Config{Tty: tty, OpenStdin: true, StdinOnce: true})
			c, ctx := newClient(t, engineHandler(e))
			if _, err := c.ContainerResize(ctx, "box", client.ContainerResizeOptions{
				Height: 24,
				Width:  80,
			}); err != nil || e.size != [2]uint{24, 80} {
				t.Errorf("resize: %v, %v", e.size, err)
			}

			if _, err := c.ContainerAttach(ctx, "box", client.ContainerAttachOptions{
				Stream:     true,
				DetachKeys: "bad",
			}); err == nil || !strings.Contains(err.Error(), "400") {
				t.Errorf("bad detach keys: %v", err)
			}

			conn, err := c.ContainerAttach(ctx, "box", client.ContainerAttachOptions{
				Logs:   true,
				Stream: true,
				Stdin:  true,
				Stdout: true,
				Stderr: true,
			})
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()

			if _, err := io.WriteString(conn.Conn, "typed"); err != nil {
				t.Fatal(err)
			}

			// With a terminal, the end of the input ends the attachment, so the echo has to come first.
			if tty {
				if _, err := conn.Reader.Peek(len("out\nerr\ntyped")); err != nil {
					t.Fatal(err)
				}
			}

			if err := conn.CloseWrite(); err != nil {
				t.Fatal(err)
			}

			var out, errOut bytes.Buffer
			if tty {
				_, err = io.Copy(&out, conn.Reader)
			} else {
				_, err = stdcopy.StdCopy(&out, &errOut, conn.Reader)
			}

			want := []string{"out\ntyped", "err\n"}
			if tty {
				want = []string{"out\nerr\ntyped", ""}
			}

			if diff := cmp.Diff(want, []string{out.String(), errOut.String()}); diff != "" || err != nil {
				t.Errorf("%v: %s", err, diff)
			}
		})
	}
}

// TestWebsocket attaches as a browser does.
func TestWebsocket(t *testing.T) {
	e := apitest.NewEngine()
	runContainer(t, e, "print out; warn err; cat", container.Config{OpenStdin: true})
	srv := httptest.NewServer(engineHandler(e))
	defer srv.Close()
	baseURL := "ws" + strings.TrimPrefix(srv.URL, "http")
	const query = "?logs=1&stream=1&stdin=1&stdout=1&stderr=1"
	conn, err := websocket.Dial(baseURL+"/v1.44/containers/box/attach/ws"+query, "", srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	if err := conn.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
		t.Fatal(err)
	}

	got := make([]byte, len("out\nerr\n"))
	if _, err := io.ReadFull(conn, got); err != nil || string(got) != "out\nerr\n" {
		t.Errorf("%q, %v", got, err)
	}

	if _, err := websocket.Dial(baseURL+"/containers/nobody/attach/ws?stream=1", "", srv.URL); err == nil {
		t.Error("attach to a missing container succeeded")
	}

	w := request(t, engineHandler(e), "GET", "/containers/nobody/attach/ws?stream=1", "", "")
	if w.Code != http.StatusNotFound {
		t.Errorf("no container: %d %s", w.Code, w.Body)
	}
}

// TestPlainHijack acts as an old client, which requests no upgrade and sends input right after the request.
func TestPlainHijack(t *testing.T) {
	e := apitest.NewEngine()
	runContainer(t, e, "cat", container.Config{OpenStdin: true, StdinOnce: true})
	address := strings.TrimPrefix(serveUnix(t, engineHandler(e)), "unix://")

	conn, err := net.Dial("unix", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	if err := conn.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
		t.Fatal(err)
	}

	if _, err := io.WriteString(conn, "POST /v1.24/containers/box/attach?stdin=1&stream=1&stdout=1 HTTP/1.1\r\nHost: x\r\n\r\nearly"); err != nil {
		t.Fatal(err)
	}

	r := bufio.NewReader(conn)
	resp, err := http.ReadResponse(r, nil)
	if err != nil || resp.StatusCode != http.StatusOK ||
		resp.Header.Get("Content-Type") != "application/vnd.docker.raw-stream" ||
		resp.Header.Get("Api-Version") == "" {
		t.Fatalf("%+v, %v", resp, err)
	}

	// Not before the response: until the takeover, net/http takes the end of the input for a client that has gone.
	if err := conn.(*net.UnixConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}

	var out bytes.Buffer
	if _, err := stdcopy.StdCopy(&out, io.Discard, resp.Body); err != nil || out.String() != "early" {
		t.Errorf("%q, %v", out.String(), err)
	}
}
