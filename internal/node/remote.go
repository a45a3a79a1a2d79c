package node

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"regexp"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/manager"
	"shoal.dev/shoal/internal/node/rpc"
)

// A manager serves the containers of every node. It proxies a request that names another node, or a task's container
// there, to that node's API over the node's link. The target does not route it again, so requests cannot loop.
const (
	// enginePrefix is the path prefix of a node's Engine API on a link.
	enginePrefix = "/engine"
	// maxExecResponse limits an exec create or inspect response, in bytes. A typical one has a few thousand.
	maxExecResponse = 1 << 20
)

// destination is the node and path that serve a request.
type destination struct {
	nodeID   string
	nodeName string
	path     string
	// exec is true if the response contains an exec ID; see qualifyExecID.
	exec bool
}

// routeToNodes proxies requests meant for other nodes and serves the rest with next.
func (n *localNode) routeToNodes(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// net/http cancels a request whose client has closed its writing side, but one that attaches still reads.
		routed := r
		if r.Header.Get("Upgrade") != "" {
			ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
			defer cancel()
			routed = r.WithContext(ctx)
		}

		m := n.manager()
		dest, err := n.findDestination(m, routed)
		switch {
		case err != nil:
			rpc.Respond(w, nil, err)
			return
		case dest == nil:
			next.ServeHTTP(w, r)
			return
		case dest.nodeID == m.NodeID():
			r = r.Clone(r.Context())
			r.Header.Del(shoalapi.HeaderNode)
			r.URL.Path, r.URL.RawPath = dest.path, ""
			next.ServeHTTP(w, r)
			return
		}

		transport, err := m.Reach(routed.Context(), dest.nodeID)
		if err != nil {
			rpc.RespondUnavailable(w, dest.unavailableMessage(err))
			return
		}

		proxy := rpc.NewProxy(transport, enginePrefix+dest.path)
		proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, err error) {
			rpc.RespondUnavailable(w, dest.unavailableMessage(err))
		}
		proxy.ModifyResponse = dest.modifyResponse
		roles.SetHeader(routed)

		if strings.HasSuffix(dest.path, "/build") {
			allowEarlyAnswer(w, proxy)
		}

		proxy.ServeHTTP(w, rpc.LeaveBodyOpen(routed))
	})
}

// allowEarlyAnswer lets a node answer while the request's body still arrives, as a build does. One that refuses the
// request would first wait for the body's end, unless it is told that no other request follows.
func allowEarlyAnswer(w http.ResponseWriter, proxy *httputil.ReverseProxy) {
	_ = http.NewResponseController(w).EnableFullDuplex() // HTTP/2 allows it anyway

	rewrite := proxy.Rewrite
	proxy.Rewrite = func(p *httputil.ProxyRequest) {
		rewrite(p)
		p.Out.Close = true
	}
}

func (d *destination) unavailableMessage(err error) string {
	return fmt.Sprintf("node %s is not available: %s", d.nodeName, err)
}

// containerPath captures the prefix, the container reference and the action. execPath captures the prefix, the exec
// ID, the node ID and the action.
var (
	containerPath = regexp.MustCompile(`^((?:/v[0-9]+\.[0-9]+)?/containers/)/?([^/]+)(/[a-z]+)?$`)
	execPath      = regexp.MustCompile(`^((?:/v[0-9]+\.[0-9]+)?/exec/)([0-9a-f]+)\.([0-9a-z]+)(/[a-z]+)$`)
)

// findDestination returns the target of a request, or nil to serve it here unchanged. m is nil unless this node is a
// manager.
func (n *localNode) findDestination(m *manager.Manager, r *http.Request) (*destination, error) {
	if name := r.Header.Get(shoalapi.HeaderNode); name != "" {
		id, nodeName, err := n.control.LocateNode(r.Context(), name)
		if err == nil && m == nil {
			err = errdefs.ErrUnavailable.WithMessage(control.NotManager)
		}
		if err != nil {
			return nil, err
		}

		return &destination{nodeID: id, nodeName: nodeName, path: r.URL.Path}, nil
	}

	if m == nil || r.Header.Get(shoalapi.HeaderDryRun) != "" {
		return nil, nil // a dry run touches no container
	}
	if p := execPath.FindStringSubmatch(r.URL.Path); p != nil {
		prefix, execID, nodeID, action := p[1], p[2], p[3], p[4]
		return &destination{
			nodeID:   nodeID,
			nodeName: control.NodeDisplayName(m.Store().Snapshot(), nodeID),
			path:     prefix + execID + action,
			exec:     action == "/json",
		}, nil
	}

	p := containerPath.FindStringSubmatch(r.URL.Path)
	if p == nil {
		return nil, nil
	}

	prefix, ref, action := p[1], p[2], p[3]

	// Without an action, only DELETE names a container. The others are /containers/json, create and prune.
	if action == "" && r.Method != http.MethodDelete {
		return nil, nil
	}

	if _, err := n.engine.Inspect(r.Context(), ref); !errdefs.IsNotFound(err) {
		return nil, nil // local containers take precedence
	}

	// `docker inspect` tries containers before tasks, so there a task ID must not resolve to its container.
	loc, err := n.control.LocateTask(r.Context(), ref, action != "/json")
	switch {
	case errdefs.IsConflict(err), errdefs.IsInvalidArgument(err):
		return nil, err
	case err != nil:
		return nil, nil // let the local engine report "No such container"
	}

	return &destination{
		nodeID:   loc.NodeID,
		nodeName: control.NodeDisplayName(m.Store().Snapshot(), loc.NodeID),
		path:     prefix + loc.ContainerID + action,
		exec:     action == "/exec",
	}, nil
}

func (d *destination) modifyResponse(resp *http.Response) error {
	if d.exec && resp.StatusCode < http.StatusMultipleChoices {
		return d.qualifyExecID(resp)
	}

	return rpc.ExplainBrokenStream(resp)
}

// qualifyExecID rewrites the exec ID in a response to EXEC.NODE, so that any manager can route later requests.
func (d *destination) qualifyExecID(resp *http.Response) error {
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxExecResponse))
	if err != nil {
		return err
	}

	resp.Body.Close()

	var fields map[string]json.RawMessage
	if err := json.Unmarshal(body, &fields); err != nil {
		return fmt.Errorf("reading its response: %w", err)
	}

	for _, key := range []string{"Id", "ID"} {
		var id string
		if json.Unmarshal(fields[key], &id) == nil && id != "" {
			fields[key] = json.RawMessage(`"` + id + "." + d.nodeID + `"`)
		}
	}

	body, err = json.Marshal(fields)
	if err != nil {
		return err
	}

	resp.Body = io.NopCloser(bytes.NewReader(body))
	resp.ContentLength = int64(len(body))
	resp.Header.Set("Content-Length", fmt.Sprint(len(body)))
	return nil
}

// serveEngine serves this node's API over a link. It is equivalent to root access, so only managers may use it.
func (n *localNode) serveEngine(w http.ResponseWriter, r *http.Request, path string) {
	p, ok := link.PeerFrom(r.Context())
	if !ok || !n.isManagerPeer(p) {
		rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("only managers may use a node's API"))
		return
	}

	r = r.Clone(r.Context())
	r.Header.Del(shoalapi.HeaderNode)
	r.URL.Path, r.URL.RawPath = path, ""
	n.localAPI().ServeHTTP(w, roles.AdoptHeader(r, n.localRecords))
}
