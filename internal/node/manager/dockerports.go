package manager

import (
	"context"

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

	var listeners []sockets.Listener
	err := m.callNode(ctx, nodeID, rpc.PathDockerPorts, struct{}{}, &listeners, rpc.MaxBody)
	return listeners, err
}
