package hetzner

import (
	"context"
	"errors"
	"fmt"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"

	"shoal.dev/shoal/cmd/internal/cloud"
)

// act starts an action as soon as earlier actions have released its resource, and waits for its end. task says what
// Hetzner does, such as "delete the server prod-1".
func (p *Provider) act(ctx context.Context, task string, start func() (*hcloud.Action, error)) error {
	var action *hcloud.Action
	err := p.await(ctx, "Hetzner to be ready to "+task, func() (done bool, err error) {
		action, err = start()
		if hcloud.IsError(err, hcloud.ErrorCodeLocked, codeMustBeUnassigned) {
			return false, nil
		}
		return true, err
	})
	if err != nil {
		return explainToken(err)
	}
	return p.awaitActions(ctx, task, action)
}

// awaitActions waits until the actions have ended, and returns the first failure. It skips nil actions.
func (p *Provider) awaitActions(ctx context.Context, task string, actions ...*hcloud.Action) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()

	err := p.api.Action.WaitFor(ctx, actions...)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("waited %s in vain for Hetzner to %s", waitTimeout, task)
	}
	return err
}

func (p *Provider) await(ctx context.Context, what string, check func() (bool, error)) error {
	return cloud.Await(ctx, p.maxPause, waitTimeout, what, check)
}
