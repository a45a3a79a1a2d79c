package manager

import (
	"context"
	"net/http"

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

	transport, err := m.Reach(ctx, nodeID)
	if err != nil {
		return nil, err
	}

	stored := &engine.StoredImage{}
	return stored, rpc.Post(ctx, &http.Client{Transport: transport}, rpc.PathDescribeImage, ref, stored)
}

// pullImage implements [control.PullImageFunc].
func (m *Manager) pullImage(ctx context.Context, nodeID string, image protocol.Image) (control.PullResult, error) {
	if nodeID == m.cfg.NodeID {
		return m.cfg.PullImage(ctx, image)
	}

	transport, err := m.Reach(ctx, nodeID)
	if err != nil {
		return control.PullResult{}, err
	}

	var result control.PullResult
	err = rpc.Post(ctx, &http.Client{Transport: transport}, rpc.PathPullImage, image, &result)
	return result, err
}
