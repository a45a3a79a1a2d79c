package shims

import (
	"context"
	"fmt"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/v2/pkg/protobuf/types"
	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

// Freeze stops a task's processes. Its shim lets them resume at the deadline.
func (m *Manager) Freeze(ctx context.Context, id string, deadline time.Time) error {
	return m.callFreezer(ctx, shimdata.MethodFreeze, id, "", deadline)
}

// Thaw ends a freeze. It fails if the freeze had already ended.
func (m *Manager) Thaw(ctx context.Context, id string) error {
	return m.callFreezer(ctx, shimdata.MethodThaw, id, "", time.Time{})
}

// SetLease makes the shim freeze a task from end on, until another call for the volume. A zero end means never.
func (m *Manager) SetLease(ctx context.Context, id, volume string, end time.Time) error {
	return m.callFreezer(ctx, shimdata.MethodLease, id, volume, end)
}

func (m *Manager) callFreezer(ctx context.Context, method, id, volume string, deadline time.Time) error {
	t := m.find(id)
	if t == nil {
		return fmt.Errorf("task %s: %w", id, errdefs.ErrNotFound)
	}

	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	var uptime time.Duration
	if !deadline.IsZero() {
		uptime = max(1, shimdata.Uptime()+time.Until(deadline))
	}

	req := &taskapi.UpdateTaskRequest{ID: id, Annotations: map[string]string{
		shimdata.AnnotationDeadline: uptime.String(),
		shimdata.AnnotationVolume:   volume,
	}}
	err := nativeError(t.conn.Call(ctx, shimdata.FreezerService, method, req, &types.Empty{}))
	if errdefs.IsNotImplemented(err) {
		return errdefs.ErrNotImplemented.WithMessage(
			`it has no cgroup, or an older version of Shoal started it: "shoal service update --force" replaces it`)
	}

	return err
}
