package containerd

import (
	"context"
	"fmt"

	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/containerd/ocispec"
)

// checkCreatedCommand fails as the runtime would have, if secret variables kept it from seeing that the command of a
// created task is missing.
func (e *Engine) checkCreatedCommand(ctx context.Context, id string, p *specs.Process) error {
	if !ocispec.HidesCommand(p) {
		return nil
	}

	state, err := e.tasks.State(ctx, id, "")
	if err != nil {
		return err
	}
	if err := ocispec.CheckHiddenCommand(int(state.GetPid()), p); err != nil {
		return startError(
			fmt.Errorf("failed to create shim task: OCI runtime create failed: runc create failed: %w", err))
	}

	return nil
}
