package containerd

import (
	"cmp"
	"context"
	"fmt"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// Contacts implements engine.Engine.
func (e *Engine) Contacts(ctx context.Context, name string) (engine.Contacts, error) {
	c, unlock, err := e.ledger.Lock(ctx, name) // an exit removes the network namespace
	if err != nil {
		return engine.Contacts{}, err
	}
	defer unlock()

	connections := c.State.Connections
	if c.Running() {
		connections = e.countConnections(c)
	}
	if connections == nil {
		return engine.Contacts{}, fmt.Errorf("the connections of container %s are unknown", c.ID)
	}

	contacts := *connections
	contacts.WasEntered = e.ledger.WasEntered(c.ID)
	return contacts, nil
}

// countConnections reads the kernel's counters in the container's network namespace, which each run gets anew. It
// returns nil if they may be incomplete.
func (e *Engine) countConnections(c *ledger.Container) *engine.Contacts {
	// A sandboxing runtime has a TCP stack of its own. With more capabilities, a program can create one, or forward
	// connections.
	hasOtherRuntime := e.cfg.Runtimes[cmp.Or(c.HostConfig.Runtime, e.cfg.DefaultRuntime)] != nil
	mayBypassCounters := hasOtherRuntime || c.HostConfig.Privileged || len(c.HostConfig.CapAdd) > 0
	if mayBypassCounters || c.State.Sandbox.NetNS == "" || e.cfg.CountConnections == nil {
		return nil
	}

	accepted, opened, err := e.cfg.CountConnections(c.State.Sandbox.NetNS)
	if err != nil {
		e.cfg.Log.Debug("cannot count the connections of a container", "container", c.ID, "error", err)
		return nil
	}
	return &engine.Contacts{Accepted: accepted, Opened: opened}
}
