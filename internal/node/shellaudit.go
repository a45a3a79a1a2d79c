package node

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"shoal.dev/shoal/internal/api/console"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	shellAuditTimeout = 5 * time.Second
	maxExecRequest    = 1 << 20 // bytes
)

// tunnelPath captures the container.
var tunnelPath = regexp.MustCompile(strings.Replace(string(shoalapi.PathContainerTunnel), "{id}", "([^/]+)", 1) + "$")

// auditShells records each exec with a terminal in a task, and each tunnel to a task's port. The execs of scripts would
// crowd out all other entries.
func (n *localNode) auditShells(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if m := n.manager(); m != nil && m.Store().Snapshot().HasLevel(cluster.Level3) {
			if container := shellTarget(r); container != "" && m.HasLeader() {
				n.auditShell(r.Context(), container, shoalapi.PathTaskShell)
			}
			if p := tunnelPath.FindStringSubmatch(r.URL.Path); p != nil && m.HasLeader() {
				port := url.Values{"port": {r.URL.Query().Get("port")}}
				n.auditShell(r.Context(), p[1], shoalapi.PathTaskForward+"?"+shoalapi.Pattern(port.Encode()))
			}
		}

		next.ServeHTTP(w, r)
	})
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

// shellTarget returns the container in which r creates an exec with a terminal, or "". The body stays readable.
func shellTarget(r *http.Request) string {
	inDryRun := r.Header.Get(shoalapi.HeaderDryRun) != ""
	if r.Method != http.MethodPost || !strings.HasSuffix(r.URL.Path, "/exec") || inDryRun {
		return ""
	}

	body, _ := io.ReadAll(io.LimitReader(r.Body, maxExecRequest)) // the handler reports a broken body
	r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(body), r.Body))

	var exec struct{ Tty bool }
	if p := containerPath.FindStringSubmatch(r.URL.Path); p != nil && json.Unmarshal(body, &exec) == nil && exec.Tty {
		return p[2]
	}
	return ""
}
