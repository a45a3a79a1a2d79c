package httpapi_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/api/httpapi/apitest"
)

func TestAStopGoesOnWithoutItsClient(t *testing.T) {
	for action, wantRunning := range map[string]bool{"stop": false, "restart": true} {
		synctest.Test(t, func(t *testing.T) {
			e := apitest.NewEngine()
			defer e.Close()
			runContainer(t, e, "stubborn; sleep", container.Config{})

			ctx, disconnect := context.WithCancel(t.Context())
			go func() {
				synctest.Wait() // the container has had its signal
				disconnect()
			}()
			r := httptest.NewRequestWithContext(ctx, "POST", "/containers/box/"+action+"?t=3", http.NoBody)
			w := httptest.NewRecorder()
			engineHandler(e).ServeHTTP(w, r)

			c, err := e.Inspect(t.Context(), "box")
			if err != nil || ctx.Err() == nil {
				t.Fatalf("%s: %v; the client's context: %v", action, err, ctx.Err())
			}
			if w.Code != http.StatusNoContent || c.State.Running != wantRunning {
				t.Errorf("%s: got %d and %+v, want 204 and running: %t", action, w.Code, c.State, wantRunning)
			}
		})
	}
}

func TestAttachAfterHalfClose(t *testing.T) {
	e := apitest.NewEngine()
	runContainer(t, e, "cat", container.Config{OpenStdin: true, StdinOnce: true})
	h := engineHandler(e)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		<-r.Context().Done() // the server has seen the half-close
		h.ServeHTTP(w, r)
	}))
	defer server.Close()

	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	const request = "POST /containers/box/attach?stream=1&stdin=1&stdout=1 HTTP/1.1\r\n" +
		"Host: shoal\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\nan echo\n"
	if _, err := io.WriteString(conn, request); err != nil {
		t.Fatal(err)
	}
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}

	if got, err := io.ReadAll(conn); err != nil || !strings.HasSuffix(string(got), "an echo\n") {
		t.Errorf("got %q, %v; want the input back", got, err)
	}
}

// Compose attaches to an exec, which starts it, and then starts it again.
func TestASecondExecStartFailsInItsStream(t *testing.T) {
	c, ctx := startContainer(t, apitest.NewEngine()), t.Context()
	x, err := c.ExecCreate(ctx, "box", client.ExecCreateOptions{Cmd: []string{"sleep"}, AttachStdout: true})
	if err != nil {
		t.Fatal(err)
	}

	first, err := c.ExecAttach(ctx, x.ID, client.ExecAttachOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()

	if _, err := c.ExecStart(ctx, x.ID, client.ExecStartOptions{}); err != nil {
		t.Errorf("second start: %v", err)
	}

	third, err := c.ExecAttach(ctx, x.ID, client.ExecAttachOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer third.Close()

	if got, err := io.ReadAll(third.Reader); err != nil || !strings.Contains(string(got), "is already running") {
		t.Errorf("got %q, %v; want the reason", got, err)
	}
}
