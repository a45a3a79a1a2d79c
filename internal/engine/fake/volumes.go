package fake

import (
	"context"

	volumetypes "github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/engine/volume"
)

// OpenVolumes makes the engine keep its volumes in dir, as the real one does. Call it before any other method.
func (e *Engine) OpenVolumes(dir string) error {
	store, err := volume.Open(dir, e.ledger.ReportVolume, nil)
	if err == nil {
		e.volumes = store
	}
	return err
}

// VolumeStore returns the store of the engine's volumes.
func (e *Engine) VolumeStore() *volume.Store { return e.volumes }

// CreateVolume implements engine.Volumes.
func (e *Engine) CreateVolume(ctx context.Context, r volumetypes.CreateRequest) (*volumetypes.Volume, error) {
	return e.volumes.Create(ctx, r)
}

// Volumes implements engine.Volumes.
func (e *Engine) Volumes(ctx context.Context, filters map[string][]string) ([]volumetypes.Volume, error) {
	return e.volumes.List(ctx, filters)
}

// InspectVolume implements engine.Volumes.
func (e *Engine) InspectVolume(ctx context.Context, name string) (*volumetypes.Volume, error) {
	return e.volumes.Inspect(ctx, name)
}

// NameVolume implements engine.Volumes.
func (e *Engine) NameVolume(_ context.Context, anonymous, name string, labels map[string]string) error {
	return e.volumes.Name(anonymous, name, labels)
}

// RemoveVolume implements engine.Volumes.
func (e *Engine) RemoveVolume(ctx context.Context, name string, force bool) error {
	return e.volumes.Remove(ctx, name, force)
}

// PruneVolumes implements engine.Volumes.
func (e *Engine) PruneVolumes(ctx context.Context, filters map[string][]string) (*volumetypes.PruneReport, error) {
	return e.volumes.Prune(ctx, filters)
}
