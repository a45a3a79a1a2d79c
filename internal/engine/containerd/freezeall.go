package containerd

import (
	"context"
	"time"
)

// maxFreezeAll is the time after which the containers' shims end a freeze of [Engine.FreezeAll], even without a daemon.
const maxFreezeAll = 10 * time.Second

// FreezeAll calls op while the running containers are frozen. Unlike [Engine.FreezeVolumes] it guarantees nothing: a
// container that cannot be frozen keeps running, and so does one that op starts.
func (e *Engine) FreezeAll(ctx context.Context, op func() error) error {
	e.freezeMu.Lock()
	defer e.freezeMu.Unlock()

	ctx = e.withNamespace(ctx)
	deadline := time.Now().Add(maxFreezeAll)
	var frozen []string
	for _, c := range e.ledger.All() {
		if e.tasks.Freeze(ctx, c.ID, deadline) == nil {
			frozen = append(frozen, c.ID)
		}
	}

	err := op()
	for _, id := range frozen {
		_ = e.tasks.Thaw(context.WithoutCancel(ctx), id) // fails if the deadline has thawed it
	}
	return err
}
