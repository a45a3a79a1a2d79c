package hetzner

import (
	"context"
	"errors"
	"fmt"
	"time"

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

// awaitActions reports the progress of the first action that still runs. It skips nil actions.
func (p *Provider) awaitActions(ctx context.Context, task string, actions ...*hcloud.Action) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()

	remind := newReminder(ctx)
	err := p.api.Action.WaitForFunc(ctx, func(update *hcloud.Action) error {
		if update.Status == hcloud.ActionStatusRunning {
			remind(fmt.Sprintf("Hetzner to %s (%d %%)", task, update.Progress))
		}
		return update.Error()
	}, actions...)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("waited %s in vain for Hetzner to %s", waitTimeout, task)
	}
	return err
}

func (p *Provider) await(ctx context.Context, what string, check func() (bool, error)) error {
	remind := newReminder(ctx)
	return cloud.Await(ctx, p.maxPause, waitTimeout, what, func() (bool, error) {
		remind(what)
		return check()
	})
}

// newReminder returns a function that tells the user what is awaited, at most once in each noticeInterval.
func newReminder(ctx context.Context) func(what string) {
	last := time.Now()
	return func(what string) {
		if time.Since(last) >= noticeInterval {
			cloud.Notify(ctx, "Still waiting for %s.", what)
			last = time.Now()
		}
	}
}
