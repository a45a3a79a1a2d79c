// Package fake implements a host's network in memory, for tests and the simulator. To its callers it behaves like
// package overlay, but it never touches the kernel.
package fake

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/local"
	"shoal.dev/shoal/internal/network/ports"
)

// subnet is the subnet of the default bridge.
var subnet = netip.MustParsePrefix("172.18.0.0/16")

// Network is the network of one host. The zero value is a freshly booted host. It implements engine.Sandboxes and is
// safe for concurrent use.
type Network struct {
	mu       sync.Mutex
	desired  network.Desired
	applied  int
	attached map[string]attachment
	networks *local.Registry // created lazily by registry
	lastID   int             // counter for network and endpoint IDs
	ports    ports.Allocator
	failure  error

	calls     []*Call
	announced chan string // created lazily by announcements
}

type attachment struct {
	ingress   netip.Addr
	endpoints []engine.Endpoint
	requested []engine.PortRequest
	ports     []engine.PublishedPort
}

// Apply stores d as the applied state.
func (n *Network) Apply(ctx context.Context, d network.Desired) error {
	n.mu.Lock()
	defer n.mu.Unlock()

	if err := n.injectedErr(ctx); err != nil {
		return err
	}

	n.desired = d
	n.applied++
	n.syncOverlays(d.Overlays)
	return nil
}

// Connections returns no counters, since a fake network carries no traffic.
func (n *Network) Connections() (map[netip.Addr]uint64, error) { return nil, nil }

// DroppedPackets returns no counters either.
func (n *Network) DroppedPackets() ([]network.PortDrops, error) { return nil, nil }

// WireGuardIdentity returns a placeholder key, so that the host appears able to encrypt.
func (n *Network) WireGuardIdentity() (network.WireGuardIdentity, error) {
	return network.WireGuardIdentity{Key: "fake", Port: 7946}, nil
}

// RenewKey does nothing.
func (n *Network) RenewKey() error { return nil }

// CheckSwitch returns Unavailable until the applied state has reached a step of the switch to encryption.
func (n *Network) CheckSwitch(step network.SwitchStep) error {
	n.mu.Lock()
	defer n.mu.Unlock()

	if !n.desired.HasReached(step) {
		return errdefs.ErrUnavailable.WithMessage("it has not applied the change")
	}
	return nil
}

// Attach implements engine.Sandboxes. The returned namespace path does not exist.
func (n *Network) Attach(ctx context.Context, id string, want engine.Attachment) (engine.Sandbox, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if err := n.injectedErr(ctx); err != nil {
		return engine.Sandbox{}, err
	}
	if id == "" {
		return engine.Sandbox{}, fmt.Errorf("invalid container ID %q: %w", id, errdefs.ErrInvalidArgument)
	}

	a := n.attached[id]
	a.ingress = want.Ingress
	var err error
	a.endpoints, err = n.assignEndpoints(id, want, a.endpoints)
	if err != nil {
		return engine.Sandbox{}, err
	}

	if n.attached == nil {
		n.attached = map[string]attachment{}
	}

	if !slices.Equal(a.requested, want.Ports) {
		n.ports.Release(id)
		var swarm []network.Port
		if n.desired.Ingress != nil {
			swarm = n.desired.Ingress.Ports
		}

		a.requested = want.Ports
		holder := ports.Holder{
			ID:        id,
			Name:      want.Name,
			Wildcards: ports.Wildcards(&engine.Sandbox{Endpoints: a.endpoints}),
		}
		a.ports, err = n.ports.Allocate(holder, want.Ports, swarm, nil)
		if err != nil {
			a.requested = nil
		}
	}

	n.attached[id] = a
	if err != nil {
		return engine.Sandbox{}, err
	}

	return engine.Sandbox{NetNS: "/fake/netns/" + id, Endpoints: slices.Clone(a.endpoints), Ports: a.ports}, nil
}

// Detach implements engine.Sandboxes.
func (n *Network) Detach(ctx context.Context, id string) error {
	n.mu.Lock()
	defer n.mu.Unlock()

	if err := n.injectedErr(ctx); err != nil {
		return err
	}

	n.ports.Release(id)
	for _, e := range n.attached[id].endpoints {
		n.networks.Leave(e.NetworkID, e.ID)
	}

	delete(n.attached, id)
	return nil
}

// Fail makes later calls fail with err. Fail(nil) restores normal operation.
func (n *Network) Fail(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.failure = err
}

// Desired returns the last applied state and the number of successful Apply calls.
func (n *Network) Desired() (network.Desired, int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.desired, n.applied
}

// Ingress returns the ingress address of an attached container, and whether it is attached.
func (n *Network) Ingress(id string) (netip.Addr, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()

	a, ok := n.attached[id]
	return a.ingress, ok
}

func (n *Network) injectedErr(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return n.failure
}

// Check implements node.Kernel. It finds nothing, since memory does not drift.
func (n *Network) Check(ctx context.Context) ([]network.Finding, error) { return nil, ctx.Err() }
