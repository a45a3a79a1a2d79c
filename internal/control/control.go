// Package control implements a manager's operations on services, tasks, nodes, networks, secrets, configs and swarm
// settings, with Docker's defaults, validation and error messages.
//
// It decides whether a request is allowed and what it writes. It starts and stops nothing; the planners act on the
// records. It owns the spec part of Service and Swarm records, the user's part of Node records, and the claims on
// names and user-chosen ports.
//
// Package stack builds deploys of whole stacks on it. For that, the write of a service is also offered in two halves:
// the lookups, and the transaction (stackservices.go).
//
// It finds and shows only what package visible lets the person in the context see (lookup.go).
//
// It contacts other nodes only through the functions of its [Manager], such as DescribeImage. Reads are as fresh as
// [Manager.ReadBarrier] makes them. Writes run on the leader, to which the daemon forwards them.
package control

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/registryauth"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/network/sockets"
)

// Manager holds the store and Raft hooks that a manager node passes to [Control.Activate].
type Manager struct {
	NodeID string
	Store  *store.Store
	// ReadBarrier waits until the store has every write that any manager acknowledged before the call. It fails with
	// [ErrStale] while the swarm has no leader.
	ReadBarrier func(ctx context.Context) error
	// Leader returns the leader's node ID, or "" if it is unknown.
	Leader func() string
	// CheckDemote returns an error if the swarm cannot afford to lose the manager. It is called on the leader.
	CheckDemote func(nodeID string) error
	// UsageReports returns the latest report of each node, by ID. It may be nil.
	UsageReports func() map[string]*usage.Report
	// RecentRequests returns what the edges have counted in the [usage.RecentWindow]. It may be nil.
	RecentRequests func() usage.RequestSums
	// UnrecordedAlert returns the alert about an outage in which no alert can be recorded, or nil. It may be nil.
	UnrecordedAlert func() *cluster.AlertInfo
	// Applied returns the store version that a node's edge serves. It is called on the leader and may be nil.
	Applied func(nodeID string) uint64
	// WaitDemoted waits until a demoted node has left the Raft group. It is called on the leader and may be nil.
	WaitDemoted func(ctx context.Context, nodeID string) error
	// HostPrefixes returns the prefixes covered by this host's addresses and routes, which automatic subnet allocation
	// avoids. It may be nil.
	HostPrefixes func() ([]netip.Prefix, error)
	// GatewayRoutes returns the networks that this host reaches through a gateway. Allocation avoids them while it can,
	// since a VPN may route the whole pool. It may be nil.
	GatewayRoutes func() ([]netip.Prefix, error)
	// CheckNetworkName returns an error if one of this host's own networks has the name. It may be nil.
	CheckNetworkName func(name string) error
	// ListVolumes returns the volumes on a node, whoever asks. It may be nil: deploys then look for none.
	ListVolumes func(ctx context.Context, nodeID string) ([]volume.Volume, error)
	// CheckFloating returns an error unless this host could hold a new floating address. It may be nil.
	CheckFloating func(netip.Addr) error
	// Migrations is needed only while an upgrade is unfinished.
	Migrations Migrations
	// DNS is needed only for requests about zones.
	DNS DNSPublisher
	// DescribeImage may be nil: the swarm then takes no image.
	DescribeImage DescribeImageFunc
	// PullImage may be nil: rollouts then have no [cluster.Preparation].
	PullImage PullImageFunc
	// DockerPorts returns the listeners of a Docker daemon on a node. It may be nil.
	DockerPorts func(ctx context.Context, nodeID string) ([]sockets.Listener, error)

	gate   once.Gate
	isFork bool
	// isDeploy means that its requests are parts of a deploy, which has passed the check for losses as a whole.
	isDeploy bool
}

// Docker's error messages for a node that cannot serve swarm requests.
const (
	NotInSwarm = `This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this ` +
		`node to swarm and try again.`
	NotManager = `This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. ` +
		`Please run this command on a manager node or promote the current node to a manager.`
	Locked = `Swarm is encrypted and needs to be unlocked before it can be used. ` +
		`Please use "docker swarm unlock" to unlock it.`
	NoLeader = `The swarm does not have a leader. It's possible that too few managers are online. ` +
		`Make sure more than half of the managers are online.`
)

// Control serves swarm requests while this node is a manager. At other times its methods fail with the reason. It is
// safe for concurrent use.
type Control struct {
	// Helpers holds this node's credential helpers, and may be nil. It must be set before the first request.
	Helpers *registryauth.Helpers

	images         Registries
	imageParts     partsCache
	manager        atomic.Pointer[Manager]
	inactiveReason atomic.Pointer[string] // why manager is nil

	demoteSem chan struct{} // semaphore: concurrent demotions could remove the last manager
	eventSem  chan struct{} // semaphore: concurrent events would all find room in the audit log
}

// New returns an inactive Control.
func New(images Registries) *Control {
	c := &Control{images: images, demoteSem: make(chan struct{}, 1), eventSem: make(chan struct{}, 1)}
	c.Deactivate(NotInSwarm)
	return c
}

// Activate makes c serve requests using m.
func (c *Control) Activate(m *Manager) { c.manager.Store(m) }

// Deactivate makes all requests fail with the given reason.
func (c *Control) Deactivate(reason string) {
	c.inactiveReason.Store(&reason)
	c.manager.Store(nil)
}

// ActiveManager returns the manager, or an Unavailable error if c is inactive.
func (c *Control) ActiveManager() (*Manager, error) {
	if m := c.manager.Load(); m != nil {
		return m, nil
	}
	return nil, errdefs.ErrUnavailable.WithMessage(*c.inactiveReason.Load())
}

// ManagerFor is [Control.ActiveManager] for a request that needs a right on a stack, or with "" on the whole swarm.
func (c *Control) ManagerFor(ctx context.Context, right roles.Action, stack string) (*Manager, error) {
	m, err := c.ActiveManager()
	if err != nil {
		return nil, err
	}
	return m, roles.Require(ctx, right, stack)
}

// ReadSnapshot returns the manager and a snapshot that includes every acknowledged write. See [AllowStale] for the
// exception.
func (c *Control) ReadSnapshot(ctx context.Context) (*Manager, *store.Snapshot, error) {
	m, err := c.ActiveManager()
	if err != nil {
		return nil, nil, err
	}

	if err := m.ReadBarrier(ctx); err != nil {
		stale, _ := ctx.Value(staleKey{}).(*atomic.Bool)
		if !errors.Is(err, ErrStale) || stale == nil || m.Store.Snapshot().Swarm() == nil {
			return nil, nil, err
		}

		stale.Store(true)
	}

	return m, m.Store.Snapshot(), nil
}

// Snapshot returns all records of the swarm, including every acknowledged write.
func (c *Control) Snapshot(ctx context.Context) (*store.Snapshot, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	return snap, err
}

// Replica returns this manager's records as they are, or nil on another node.
func (c *Control) Replica() *store.Snapshot {
	if m := c.manager.Load(); m != nil {
		return m.Store.Snapshot()
	}
	return nil
}

// ErrStale matches the errors of a read barrier that failed only because quorum is lost. The local replica may be
// stale, but there is no leader to ask.
var ErrStale = errors.New("the swarm has no leader")

type staleKey struct{}

// AllowStale returns a context that lets reads fall back to the local replica while the swarm has no leader. Such a
// read sets stale.
func AllowStale(ctx context.Context, stale *atomic.Bool) context.Context {
	return context.WithValue(ctx, staleKey{}, stale)
}

// isStale reports whether a read with this context fell back to the local replica.
func isStale(ctx context.Context) bool {
	stale, _ := ctx.Value(staleKey{}).(*atomic.Bool)
	return stale != nil && stale.Load()
}

// updateTimeout bounds a write and leaves time for an election. A caller's shorter deadline still applies.
const updateTimeout = 20 * time.Second

// Update runs fn like [store.Store.Update] and converts errors for the API. If ctx carries a [once.Request], the
// change is applied at most once: a retry of an applied request returns nil without calling fn. If ctx carries a
// [roles.Person], the change needs their role and gets audit entries.
//
// If fn fails, it runs again after a read barrier. Otherwise a new or deposed leader could report a record as missing
// although another manager has acknowledged it.
func (m *Manager) Update(ctx context.Context, fn func(*store.Tx) error) error {
	ctx, cancel := context.WithTimeout(ctx, updateTimeout)
	defer cancel()

	if who, ok := roles.PersonFrom(ctx); ok {
		fn = onBehalfOf(ctx, who, m.Store.Now, fn)
	}

	request, ok := once.FromContext(ctx)
	if !ok {
		return m.transact(ctx, fn)
	}

	return m.gate.Write(ctx, request, func(ctx context.Context) error {
		// After the barrier, an earlier attempt's entry is either applied here or lost for good.
		if request.Attempt > 0 {
			if err := m.ReadBarrier(ctx); err != nil {
				return err
			}
		}

		return m.transact(ctx, func(tx *store.Tx) error {
			if applied, err := m.Store.Applied(request); applied || err != nil {
				return err
			}

			return fn(tx)
		})
	})
}

// transact runs fn in a transaction. An error from fn counts only if fn fails again after a read barrier.
func (m *Manager) transact(ctx context.Context, fn func(*store.Tx) error) error {
	refused := false
	_, err := m.Store.Update(ctx, func(tx *store.Tx) error {
		err := fn(tx)
		refused = err != nil
		return err
	})
	if refused {
		if err := m.ReadBarrier(ctx); err != nil {
			return err
		}

		_, err = m.Store.Update(ctx, fn)
	}

	switch {
	case errors.Is(err, store.ErrTooLarge):
		return invalidArgument("%s", err)
	case errors.Is(err, store.ErrNotLeader):
		return errdefs.ErrUnavailable.WithMessage(NoLeader)
	case errors.Is(err, context.DeadlineExceeded):
		return errdefs.ErrUnavailable.WithMessage(
			"the swarm did not confirm the change in time; it may still be made: " + NoLeader)
	}

	return err
}

func notFound(kind, name string) error {
	return errdefs.ErrNotFound.WithMessage(fmt.Sprintf("%s %s not found", kind, name))
}

func invalidArgument(format string, args ...any) error {
	return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(format, args...))
}

func errOutOfSequence() error { return errdefs.ErrUnknown.WithMessage("update out of sequence") }

func serviceName(s *cluster.Service) string { return s.Spec.Name }
func nodeName(n *cluster.Node) string       { return n.Description.Hostname }
func taskName(t *cluster.Task) string       { return t.Name() + "." + t.ID }

// inspectSwarm returns the API representation of the swarm, without the CA key.
func inspectSwarm(s *cluster.Swarm) *swarm.Swarm {
	out := s.Clone().(*cluster.Swarm).Swarm
	out.Spec.CAConfig.SigningCAKey = ""
	return &out
}
