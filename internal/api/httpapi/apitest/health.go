package apitest

import (
	"context"

	"github.com/moby/moby/api/types/container"
)

// WaitHealth reports that the container has no health check, or blocks if the caller already knows that.
func (f *Engine) WaitHealth(
	ctx context.Context,
	name string,
	known container.HealthStatus,
) (container.HealthStatus, error) {
	if _, err := f.Inspect(ctx, name); err != nil {
		return "", err
	}
	if known != container.NoHealthcheck {
		return container.NoHealthcheck, nil
	}
	<-ctx.Done()
	return "", context.Cause(ctx)
}
