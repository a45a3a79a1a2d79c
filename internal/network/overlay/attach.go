package overlay

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
)

// Attach implements engine.Sandboxes. A container keeps its address on a network, even across restarts, until it
// leaves the network or is detached. req.Ingress, its address on the routing mesh, replaces any previous one.
func (k *Kernel) Attach(ctx context.Context, id string, req engine.Attachment) (engine.Sandbox, error) {
	if !validID.MatchString(id) {
		return engine.Sandbox{}, fmt.Errorf("invalid container ID %q: %w", id, errdefs.ErrInvalidArgument)
	}
	if req.Ingress.IsValid() && !req.Ingress.Is4() {
		return engine.Sandbox{}, fmt.Errorf(
			"ingress address %s of container %s: the routing mesh does not support IPv6 yet: %w",
			req.Ingress, id, errdefs.ErrNotImplemented)
	}
	if err := ctx.Err(); err != nil {
		return engine.Sandbox{}, err
	}

	sb, err := k.setUpSandbox(id, req, k.meshPorts())
	if err != nil || len(sb.Ports) == 0 && req.Egress == nil {
		return sb, err
	}

	return sb, k.syncRules(ctx)
}

// setUpSandbox allocates a container's endpoints and host ports, and creates its namespace. meshPorts are the host
// ports that the routing mesh occupies.
func (k *Kernel) setUpSandbox(id string, req engine.Attachment, meshPorts []network.Port) (engine.Sandbox, error) {
	for _, r := range req.Networks {
		if n, err := k.FindNetwork(r.Network); err == nil {
			if err := k.segments.checkUsable(n.ID); err != nil {
				return engine.Sandbox{}, fmt.Errorf("network %s: %w", n.Name, err)
			}
			if err := k.retryOverlay(n.ID); err != nil {
				return engine.Sandbox{}, err
			}
		}
	}

	sb, err := k.sandboxes.reserveAndLock(id, req)
	if err != nil {
		return engine.Sandbox{}, err
	}
	defer sb.mu.Unlock()

	if err := k.sandboxes.allocatePorts(sb, req.Ports, meshPorts, k.probeHostPort); err != nil {
		return engine.Sandbox{}, err
	}
	if err := k.sandboxes.ensureSandbox(sb); err != nil {
		return engine.Sandbox{}, fmt.Errorf("network of container %s: %w", id, err)
	}

	if err := k.sandboxes.dns.Err(); err != nil && sb.needsDNS() {
		return engine.Sandbox{}, fmt.Errorf("network of container %s: %w", id, err)
	}

	return k.sandboxes.describe(sb), nil
}

// Detach implements engine.Sandboxes. It unmounts the namespace. The kernel deletes the interfaces asynchronously,
// once the last process has left.
func (k *Kernel) Detach(ctx context.Context, id string) error {
	k.sandboxes.mu.Lock()
	sb := k.sandboxes.byID[id]
	k.sandboxes.mu.Unlock()

	if sb == nil {
		return nil
	}

	sb.mu.Lock()
	hasRules := len(sb.Ports) > 0 || sb.Egress != nil
	err := k.sandboxes.removeSandbox(sb)
	sb.mu.Unlock()

	if hasRules && err == nil {
		err = k.syncRules(ctx)
	}

	return err
}
