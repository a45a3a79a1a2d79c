package httpapi_test

import (
	"context"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/tunnel"
)

// emptyNode is a manager that runs no task.
type emptyNode struct{ *control.Control }

func (emptyNode) KeepCommand(string, bool) error { return errdefs.ErrNotFound }

func (emptyNode) DialContainer(context.Context, string, uint16) (tunnel.Conn, error) {
	return nil, tunnel.ErrGone
}

func TestOneOffRoutes(t *testing.T) {
	sw, eng := apitest.NewSwarm(apitest.Manager), apitest.NewEngine()
	t.Cleanup(eng.Close)
	config := apitest.Config(eng, sw)
	config.OneOff = emptyNode{sw.Control}
	h := httpapi.New(config)
	createService(t, sw, "web")

	for _, c := range []struct {
		method, path, body string
		status             int
		want               string
	}{
		{"POST", "/services/web/commands", `{"Args": ["ls"]}`, 200, `{"Task":"`},
		{"POST", "/services/web/commands", `{"Args": "ls"}`, 400, "Args"},
		{"POST", "/services/nope/commands", `{}`, 404, "service nope not found"},
		{"DELETE", "/commands/nope", "", 404, "task nope not found"},
		{"POST", "/commands/nope/keep", "", 404, "not found"},
		{"POST", "/tasks/nope/forward?port=80", "", 404, "task nope not found"},
		{"POST", "/tasks/nope/forward", "", 400, "invalid port"},
		{"POST", "/containers/nope/tunnel?port=65536", "", 400, "from 1 to 65535"},
		{"POST", "/containers/nope/tunnel?port=80", "", 404, "No such container"},
	} {
		w := request(t, h, c.method, "/shoal/v1"+c.path, "application/json", c.body)
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s %s: got %d %s, want %d %s", c.method, c.path, w.Code, w.Body, c.status, c.want)
		}
	}
}
