package manager

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/network/sockets"
	"shoal.dev/shoal/internal/node/rpc"
)

// listDockerPorts returns Docker's listeners on a node.
func (m *Manager) listDockerPorts(ctx context.Context, nodeID string) ([]sockets.Listener, error) {
	if m.cfg.DockerPorts == nil {
		return nil, nil
	}
	if nodeID == m.cfg.NodeID {
		return m.cfg.DockerPorts(), nil
	}

	transport, err := m.Reach(ctx, nodeID)
	if err != nil {
		return nil, err
	}

	var listeners []sockets.Listener
	err = rpc.Post(ctx, &http.Client{Transport: transport}, rpc.PathDockerPorts, struct{}{}, &listeners)
	return listeners, err
}
