package node

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"time"

	"shoal.dev/shoal/internal/api/console"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
)

const (
	shellAuditTimeout = 5 * time.Second
	maxExecRequest    = 1 << 20 // bytes
)

// auditShells records an admin's execs with a terminal in a task, tunnels to a task's port, and debug containers. The
// execs of scripts would crowd out all other entries. What others do, the gate records.
func (n *localNode) auditShells(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, _ := roles.PersonFrom(r.Context())
		m := n.manager()
		if m != nil && who.May(roles.Administer, "") {
			if container, announcement := findShell(r); container != "" && m.HasLeader() {
				n.auditShell(r.Context(), container, announcement)
			}
		}

		next.ServeHTTP(w, r)
	})
}

// findShell returns the container or task that r steps into, or "", and the path that records this.
func findShell(r *http.Request) (container string, announcement shoalapi.Pattern) {
	if r.Method != http.MethodPost || r.Header.Get(shoalapi.HeaderDryRun) != "" {
		return "", ""
	}

	var body struct {
		Tty   bool
		Image string
	}
	switch pattern, ref := httpapi.RouteOf(r); pattern {
	case "/containers/{name*}/exec":
		if peekJSON(r, &body); body.Tty {
			return strings.TrimPrefix(ref, "/"), shoalapi.PathTaskShell
		}
	case "/containers/create":
		if task := r.Header.Get(shoalapi.HeaderDebug); task != "" {
			peekJSON(r, &body)
			return task, shoalapi.PathTaskDebug.With("image", body.Image)
		}
	case string(shoalapi.PathContainerTunnel):
		return ref, shoalapi.PathTaskForward.With("port", r.URL.Query().Get("port"))
	}

	return "", ""
}

// auditShell only logs a failure, since an admin needs a shell most when the swarm is broken.
func (n *localNode) auditShell(ctx context.Context, container string, announcement shoalapi.Pattern) {
	ctx, cancel := context.WithTimeout(ctx, shellAuditTimeout)
	defer cancel()

	task, err := n.control.LocateTask(ctx, container, true)
	if err != nil {
		return // a plain container, or the exec fails too
	}
	if err := console.Announce(ctx, n.localAPI(), announcement.For(task.TaskID)); err != nil {
		n.log.Warn("cannot record a shell in the activity", "task", task.TaskID, "error", err)
	}
}

// peekJSON decodes what it can of the body, which stays readable. The handler reports a broken one.
func peekJSON(r *http.Request, v any) {
	body, _ := io.ReadAll(io.LimitReader(r.Body, maxExecRequest))
	r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(body), r.Body))
	_ = json.Unmarshal(body, v)
}
