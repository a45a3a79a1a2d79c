package manager

import (
	"context"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/node/rpc"
)

// describeImage implements [control.DescribeImageFunc].
func (m *Manager) describeImage(ctx context.Context, nodeID, ref string) (*engine.StoredImage, error) {
	if nodeID == m.cfg.NodeID {
		return m.cfg.DescribeImage(ctx, ref)
	}

	stored := &engine.StoredImage{}
	return stored, m.callNode(ctx, nodeID, rpc.PathDescribeImage, ref, stored, rpc.MaxBody)
}

// pullImage implements [control.PullImageFunc].
func (m *Manager) pullImage(ctx context.Context, nodeID string, image protocol.Image) (control.PullResult, error) {
	if nodeID == m.cfg.NodeID {
		return m.cfg.PullImage(ctx, image)
	}

	var result control.PullResult
	err := m.callNode(ctx, nodeID, rpc.PathPullImage, image, &result, rpc.MaxBody)
	return result, err
}
