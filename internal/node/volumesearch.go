package node

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/node/rpc"
)

// maxVolumeList limits a node's list of volumes, in bytes. A volume takes a few hundred.
const maxVolumeList = 32 << 20

// listVolumesOn returns the volumes on a node, from its Engine API. It asks with the manager's own rights, and not with
// those of the person in ctx.
func (n *localNode) listVolumesOn(ctx context.Context, nodeID string) ([]volume.Volume, error) {
	m := n.manager()
	switch {
	case m == nil:
		return nil, errdefs.ErrUnavailable.WithMessage("this node is no longer a manager")
	case nodeID == m.NodeID():
		return n.engine.Volumes(ctx, nil)
	}

	transport, err := m.Reach(ctx, nodeID)
	if err != nil {
		return nil, err
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://node"+enginePrefix+"/volumes", nil)
	if err != nil {
		return nil, err
	}

	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("listing the volumes of node %s: %s", nodeID, response.Status)
	}

	var list struct{ Volumes []volume.Volume }
	err = json.NewDecoder(io.LimitReader(response.Body, maxVolumeList)).Decode(&list)
	return list.Volumes, err
}

// removeVolumeOn deletes a volume through the Engine API of its node, unless it is gone already.
func (n *localNode) removeVolumeOn(ctx context.Context, nodeID, name string) error {
	if m := n.manager(); m != nil && m.NodeID() == nodeID {
		return n.engine.RemoveVolume(ctx, name, true)
	}

	transport, err := n.reachNode(ctx, nodeID)
	if err != nil {
		return err
	}

	address := "http://node" + enginePrefix + "/volumes/" + url.PathEscape(name) + "?force=true"
	request, err := http.NewRequestWithContext(ctx, http.MethodDelete, address, nil)
	if err != nil {
		return err
	}

	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusNoContent {
		return rpc.ReadError(response)
	}
	return nil
}
