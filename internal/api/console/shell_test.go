package console

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"golang.org/x/net/websocket"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/lib/httppipe"
)

// stubExec serves an exec that prints greeting, echoes three bytes and exits with 7. It reports commands and sizes.
func (f *fixture) stubExec(greeting string) <-chan string {
	calls := make(chan string, 8)
	f.stubs.HandleFunc("/shoal/v1/tasks/shop_api-1/shell", func(http.ResponseWriter, *http.Request) {})
	f.stubs.HandleFunc("/shoal/v1/tasks/shop_api-2/shell", func(w http.ResponseWriter, _ *http.Request) {
		writeError(w, errdefs.ErrPermissionDenied.WithMessage("outside the fence"))
	})
	f.stubs.HandleFunc("/containers/{id}/exec", func(w http.ResponseWriter, r *http.Request) {
		var request struct{ Cmd []string }
		must(0, json.NewDecoder(r.Body).Decode(&request))
		calls <- request.Cmd[2]
		fmt.Fprint(w, `{"Id": "e"}`)
	})
	f.stubs.HandleFunc("/exec/e/resize", func(_ http.ResponseWriter, r *http.Request) { calls <- r.URL.RawQuery })
	f.stubs.HandleFunc("/exec/e/json", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"ExitCode": 7}`)
	})
	f.stubs.HandleFunc("/exec/e/start", func(w http.ResponseWriter, r *http.Request) {
		must(io.ReadAll(r.Body))
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()

		fmt.Fprint(conn, "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n", greeting)
		_, _ = io.CopyN(conn, conn, 3)
	})
	return calls
}

func (f *fixture) openShell(ctx context.Context, task string) *websocket.Conn {
	config := must(websocket.NewConfig("ws://console/api/shell?task="+task, "http://console"))
	config.Protocol = []string{wire.ShellProtocol}
	conn := must(httppipe.NewTransport(engineClient{f.server}.newServer(ctx)).DialContext(ctx, "", ""))
	f.t.Cleanup(func() { conn.Close() })
	return must(websocket.NewClient(config, conn))
}

func receive(ws *websocket.Conn) (text string) {
	must(0, websocket.Message.Receive(ws, &text))
	return text
}

func TestShell(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		calls := f.stubExec("42\r\n$ ")
		ws := f.openShell(f.as("operator:shop"), "shop_api-1")
		wantText(t, <-calls, shellScript)
		wantText(t, receive(ws), "$ ")

		must(0, websocket.JSON.Send(ws, wire.ShellMessage{Cols: 100, Rows: 30}))
		wantText(t, <-calls, "h=30&w=100")
		must(0, websocket.Message.Send(ws, []byte("bye")))
		wantText(t, receive(ws), "bye")
		wantText(t, receive(ws), `{"ExitCode":7}`)
	})
}

func TestShellEndsWithPageOrSession(t *testing.T) {
	for _, closePage := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			calls := f.stubExec("42\r\n$ ")
			ctx, signOut := context.WithCancel(f.as("admin"))
			defer signOut()

			ws := f.openShell(ctx, "shop_api-1")
			<-calls
			receive(ws)
			if closePage {
				ws.Close()
			} else {
				signOut()
			}
			wantText(t, <-calls, "kill -HUP 42")
		})
	}
}

func TestShellRefusals(t *testing.T) {
	f := newFixture(t)
	f.stubExec("sh: not found\r\n")
	f.failTask("bank_api-1")
	for _, c := range []struct{ grants, task, want string }{
		{"viewer", "shop_api-1", "may not change stack shop"},
		{"operator:bank", "shop_api-1", "task shop_api-1 not found"},
		{"operator", "shop_api-2", "outside the fence"},
		{"admin", "bank_api-1", "needs a running task"},
		{"admin", "shop_api-1", "image must have: sh: not found"},
	} {
		if got := receive(f.openShell(f.as(c.grants), c.task)); !strings.Contains(got, c.want) {
			t.Errorf("%s as %s: got %s, want %q", c.task, c.grants, got, c.want)
		}
	}
}
