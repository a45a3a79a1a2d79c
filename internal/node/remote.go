package node

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/manager"
	"shoal.dev/shoal/internal/node/rpc"
)

// A manager answers for the containers of every node: requests that name another node, or a container of a task there,
// go to that node's own API, over the link that it holds to a manager. There they are not looked at for names again, so
// that none goes round.
const (
	// nodeHeader names the node, by its ID, its name or a prefix of its ID, whose API a request is for.
	nodeHeader = "Shoal-Node"

	// enginePrefix is where a node serves its Engine API to managers over a link.
	enginePrefix = "/engine"
	// maxExecResponse is how many bytes of an answer about an exec are read: one with its whole command line has a few thousand.
	maxExecResponse = 1 << 20
)

// destination is where a request goes.
type destination struct {
	nodeID, nodeName string // of the node
	path             string
	// exec says that the answer is about an exec, whose ID gets the node's added.
	exec bool
}

// routeToNodes passes on what other nodes have to answer, and gives the rest to next.
func (n *localNode) routeToNodes(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m := n.manager()
		dest, err := n.findDestination(m, r)
		switch {
		case err != nil:
			rpc.Respond(w, nil, err)
			return
		case dest == nil:
			next.ServeHTTP(w, r)
			return
		case dest.nodeID == m.NodeID():
			r = r.Clone(r.Context())
			r.Header.Del(nodeHeader)
			r.URL.Path, r.URL.RawPath = dest.path, ""
			next.ServeHTTP(w, r)
			return
		}

		transport, err := m.Reach(r.Context(), dest.nodeID)
		if err != nil {
			rpc.RespondUnavailable(w, dest.unavailableMessage(err))
			return
		}

		proxy := rpc.NewProxy(transport, enginePrefix+dest.path)
		proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, err error) {
			rpc.RespondUnavailable(w, dest.unavailableMessage(err))
		}
		proxy.ModifyResponse = dest.modifyResponse
		proxy.ServeHTTP(w, r)
	})
}

func (d *destination) unavailableMessage(err error) string {
	return fmt.Sprintf("node %s is not available: %s", d.nodeName, err)
}

// containerPath has the API's version, the container's name or ID and what is asked of it; execPath likewise.
var (
	containerPath = regexp.MustCompile(`^((?:/v[0-9]+\.[0-9]+)?/containers/)/?([^/]+)(/[a-z]+)?$`)
	execPath      = regexp.MustCompile(`^((?:/v[0-9]+\.[0-9]+)?/exec/)([0-9a-f]+)\.([0-9a-z]+)(/[a-z]+)$`)
)

// findDestination says where a request goes that does not belong to this node without question; nil is here.
func (n *localNode) findDestination(m *manager.Manager, r *http.Request) (*destination, error) {
	if name := r.Header.Get(nodeHeader); name != "" {
		id, nodeName, err := n.control.LocateNode(r.Context(), name)
		if err == nil && m == nil {
			err = errdefs.ErrUnavailable.WithMessage(control.NotManager)
		}
		if err != nil {
			return nil, err // of a node that is not a manager, too
		}

		return &destination{nodeID: id, nodeName: nodeName, path: r.URL.Path}, nil
	}

	if m == nil || r.Header.Get(dryrun.Header) != "" {
		return nil, nil // a dry run touches no container
	}
	if p := execPath.FindStringSubmatch(r.URL.Path); p != nil {
		return &destination{p[3], control.NameOfNode(m.Store().Snapshot(), p[3]), p[1] + p[2] + p[4], p[4] == "/json"}, nil
	}

	p := containerPath.FindStringSubmatch(r.URL.Path)
	// Without a verb only DELETE has a name: the others are /containers/json, create and prune.
	if p == nil || p[3] == "" && r.Method != http.MethodDelete {
		return nil, nil
	}

	ref := p[2]
	if _, err := n.engine.Inspect(r.Context(), ref); !errdefs.IsNotFound(err) {
		return nil, nil // a container of this node comes first
	}

	// Docker's `inspect` asks for a container first, and then for a task: the ID of a task is that of the task.
	loc, err := n.control.LocateTask(r.Context(), ref, p[3] != "/json")
	switch {
	case errdefs.IsConflict(err), errdefs.IsInvalidArgument(err):
		return nil, err
	case err != nil:
		return nil, nil // this node has the words for a container that is not there
	}

	nodeName := control.NameOfNode(m.Store().Snapshot(), loc.NodeID)
	return &destination{loc.NodeID, nodeName, p[1] + loc.ContainerID + p[3], p[3] == "/exec"}, nil
}

// modifyResponse looks at an answer before it is passed on.
func (d *destination) modifyResponse(resp *http.Response) error {
	if d.exec && resp.StatusCode < http.StatusMultipleChoices {
		return d.qualifyExecID(resp)
	}
	return rpc.ExplainBrokenStream(resp)
}

// qualifyExecID adds the node's ID to the ID of an exec, so that every manager knows where it is.
func (d *destination) qualifyExecID(resp *http.Response) error {
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxExecResponse))
	if err != nil {
		return err
	}

	resp.Body.Close()
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(body, &fields); err != nil {
		return fmt.Errorf("reading its answer: %w", err)
	}

	for _, key := range []string{"Id", "ID"} {
		var id string
		if json.Unmarshal(fields[key], &id) == nil && id != "" {
			fields[key] = json.RawMessage(`"` + id + "." + d.nodeID + `"`)
		}
	}

	if body, err = json.Marshal(fields); err != nil {
		return err
	}

	resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	resp.Header.Set("Content-Length", fmt.Sprint(len(body)))
	return nil
}

// serveEngine serves this node's API to managers, which may do all that root on this node may.
func (n *localNode) serveEngine(w http.ResponseWriter, r *http.Request, path string) {
	p, ok := link.PeerFrom(r.Context())
	if !ok || !n.isManagerPeer(p) {
		rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("only managers may use a node's API"))
		return
	}

	r = r.Clone(r.Context())
	r.Header.Del(nodeHeader)
	r.URL.Path, r.URL.RawPath = path, ""
	n.localAPI().ServeHTTP(w, r)
}
