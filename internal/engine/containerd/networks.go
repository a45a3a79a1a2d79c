package containerd

import (
	"context"
	"errors"

	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// CreateNetwork implements engine.Networks.
func (e *Engine) CreateNetwork(ctx context.Context, r network.CreateRequest) (*network.Inspect, error) {
	n, err := e.cfg.Sandboxes.CreateNetwork(ctx, r)
	if err == nil {
		e.ledger.ReportNetwork(n, "create")
	}
	return n, err
}

// RemoveNetwork implements engine.Networks.
func (e *Engine) RemoveNetwork(ctx context.Context, ref string) error {
	n, err := e.cfg.Sandboxes.RemoveNetwork(ctx, ref)
	if err == nil {
		e.ledger.ReportNetwork(n, "destroy")
	}
	return err
}

// PruneNetworks implements engine.Networks.
func (e *Engine) PruneNetworks(ctx context.Context, filters map[string][]string) (*network.PruneReport, error) {
	return e.ledger.PruneNetworks(e.LocalNetworks(), filters, func(id string) error { return e.RemoveNetwork(ctx, id) })
}

// LocalNetworks implements engine.Networks.
func (e *Engine) LocalNetworks() []network.Inspect {
	return e.cfg.Sandboxes.LocalNetworks()
}

// Connect implements engine.Networks.
func (e *Engine) Connect(ctx context.Context, ref, name string, s *network.EndpointSettings) error {
	return e.ledger.Connect(ctx, e.cfg.Sandboxes.FindNetwork, ref, name, s, e.networkUpdater(ctx))
}

// Disconnect implements engine.Networks.
func (e *Engine) Disconnect(ctx context.Context, ref, name string, force bool) error {
	return e.ledger.Disconnect(ctx, e.cfg.Sandboxes.FindNetwork, ref, name, force, e.networkUpdater(ctx))
}

// networkUpdater returns the callback with which [ledger.Ledger.Connect] and Disconnect apply a change of networks.
// On failure it restores the old attachments.
func (e *Engine) networkUpdater(ctx context.Context) func(c, updated *ledger.Container) (*ledger.Container, error) {
	ctx = e.withNamespace(ctx)
	attach := func(c *ledger.Container) (engine.Sandbox, error) {
		a, err := c.Attachment()
		if err != nil {
			return engine.Sandbox{}, err
		}

		return e.cfg.Sandboxes.Attach(ctx, c.ID, a)
	}

	return func(c, updated *ledger.Container) (*ledger.Container, error) {
		if !c.Running() {
			return updated, e.saveRecord(ctx, updated, nil)
		}

		sandbox, err := attach(updated)
		if err == nil {
			updated = updated.WithSandbox(sandbox)
			err = errors.Join(e.writeEtcFiles(updated), e.saveRecord(ctx, updated, nil))
		}
		if err != nil {
			if _, cleanupErr := attach(c); cleanupErr != nil {
				e.cfg.Log.Warn("cannot put a container back on its networks", "container", c.ID, "error", cleanupErr)
			}
		}

		return updated, err
	}
}
