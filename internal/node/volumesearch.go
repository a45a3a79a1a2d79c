package node

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"

	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/node/rpc"
)

// maxVolumeList limits a node's list of volumes, in bytes. A volume takes a few hundred.
const maxVolumeList = 32 << 20

// listVolumesOn returns the volumes on a node, from its Engine API. It asks with the manager's own rights, and not with
// those of the person in ctx.
func (n *localNode) listVolumesOn(ctx context.Context, nodeID string) ([]volume.Volume, error) {
	if m := n.manager(); m != nil && m.NodeID() == nodeID {
		return n.engine.Volumes(ctx, nil)
	}

	response, err := n.callEngine(ctx, nodeID, http.MethodGet, "/volumes")
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	var list struct{ Volumes []volume.Volume }
	err = json.NewDecoder(io.LimitReader(response.Body, maxVolumeList)).Decode(&list)
	return list.Volumes, err
}

// removeVolumeOn deletes a volume through the Engine API of its node, unless it is gone already.
func (n *localNode) removeVolumeOn(ctx context.Context, nodeID, name string) error {
	if m := n.manager(); m != nil && m.NodeID() == nodeID {
		return n.engine.RemoveVolume(ctx, name, true)
	}

	response, err := n.callEngine(ctx, nodeID, http.MethodDelete, "/volumes/"+url.PathEscape(name)+"?force=true")
	if err != nil {
		return err
	}
	return response.Body.Close()
}

// callEngine sends a request to the Engine API of another node. Any status but 200 and 204 is an error.
func (n *localNode) callEngine(ctx context.Context, nodeID, method, path string) (*http.Response, error) {
	transport, err := n.reachNode(ctx, nodeID)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, method, "http://node"+enginePrefix+path, nil)
	if err != nil {
		return nil, err
	}

	response, err := transport.RoundTrip(request)
	if err == nil && response.StatusCode != http.StatusOK && response.StatusCode != http.StatusNoContent {
		defer response.Body.Close()
		return nil, rpc.ReadError(response)
	}
	return response, err
}
