package console

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// findLockHolder accepts no stack too, as for the lock of a service without one.
func findLockHolder(r view.Reader, in *wire.Input) (target, error) {
	if in.Target == "" {
		return target{}, nil
	}
	return findStack(r, in)
}

func unlockAddress(ctx context.Context, c *call) (string, error) {
	var result shoalapi.Unlocked
	request := shoalapi.UnlockRequest{Stack: c.target.stack, Addresses: []string{c.input.Address}}
	err := c.api.do(ctx, http.MethodPost, shoalapi.PathUnlock, request, &result)
	if len(result.Waiting) > 0 {
		return c.input.Address + " may open with the next change", err
	}
	return c.input.Address + " is no longer locked", err
}

func undoUnlock(ctx context.Context, c *call) (string, error) {
	request := shoalapi.UnlockRequest{Stack: c.target.stack, Addresses: []string{c.input.Address}, Undo: true}
	return c.input.Address + " is no longer unlocked", c.api.do(ctx, http.MethodPost, shoalapi.PathUnlock, request, nil)
}
