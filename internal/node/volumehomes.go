package node

import (
	"context"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/internal/volume/homes"
)

// homesBackend implements [httpapi.SwarmVolumes].
type homesBackend struct {
	*control.Control
	node *localNode
}

// FindVolumeElsewhere asks a manager if this node is a worker, which knows only its own volumes.
func (b homesBackend) FindVolumeElsewhere(ctx context.Context, name, nodeID string) (found homes.Elsewhere, err error) {
	m := b.node.member.Load()
	if m == nil || b.Replica() != nil {
		return b.Control.FindVolumeElsewhere(ctx, name, nodeID)
	}

	err = m.callOwnManager(ctx, rpc.PathVolumeHomes, name, &found)
	return found, err
}
