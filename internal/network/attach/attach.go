// Package attach connects standalone containers to the swarm's overlay networks.
//
// It wraps the host's [engine.Sandboxes]. Before a container joins an overlay network, it requests an attachment,
// which carries the container's address, from a manager, and waits for the network to reach this host.
//
// It allocates no addresses and persists nothing. The manager reports the node's attachments, the host's network
// reports which are in use, and the rest are released. A restart of the daemon or host therefore leaks none.
package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/network/local"
)

const (
	// attachTimeout is how long a container waits for its attachments, as in Docker.
	attachTimeout = 20 * time.Second
	// startupAttachTimeout applies instead during startupPeriod, when the managers may still be starting too.
	startupAttachTimeout = 90 * time.Second
	startupPeriod        = 2 * time.Minute
	// attachRetryInterval is the delay between attach requests.
	attachRetryInterval = 200 * time.Millisecond
	// networkPollInterval is how often the host is checked for a network's arrival.
	networkPollInterval = 10 * time.Millisecond
	// findTimeout bounds looking up a network in the swarm.
	findTimeout = 5 * time.Second
	// releaseGracePeriod is how long a stopped container's attachment is kept. A restarting container thus keeps its
	// address and needs no manager.
	releaseGracePeriod = time.Second
	// releaseTimeout bounds one release request.
	releaseTimeout = 2 * time.Second
	// releaseInterval is how often unused attachments are released.
	releaseInterval = 5 * time.Second
)

// ErrNoManager means that no manager is reachable and the request was not sent.
var ErrNoManager = errors.New("there is no connection to a manager")

// Swarm sends requests to the managers. NotFound, PermissionDenied and InvalidArgument errors are permanent. Methods
// return NotFound if the node is not in a swarm, and [ErrNoManager] if no manager is reachable.
type Swarm interface {
	Find(ctx context.Context, ref string) (*network.Inspect, error)
	Attach(ctx context.Context, r cluster.AttachRequest) (*cluster.Attachment, error)
	Detach(ctx context.Context, taskIDs []string) error
}

// Sandboxes extends the host's [engine.Sandboxes] with the swarm's networks. Its methods are safe for concurrent use;
// the engine serializes the calls for any one container.
type Sandboxes struct {
	engine.Sandboxes
	log       *slog.Logger
	createdAt time.Time
	wake      chan struct{} // capacity 1

	ready       chan struct{} // closed once swarm is set
	mu          sync.Mutex    // guards the fields below
	swarm       Swarm
	known       map[string]cluster.Attachment // the node's attachments, by task ID
	unconfirmed map[string]bool               // granted, but not yet listed by the manager
	busy        map[string]bool               // containers with an Attach or Detach in progress
	releasing   map[string]bool               // release was requested and may take effect at any time
	idleSince   map[string]time.Time          // when each unused attachment was first seen unused
}

// New wraps host. Call [Sandboxes.SetSwarm] to connect it to the swarm.
func New(host engine.Sandboxes, log *slog.Logger) *Sandboxes {
	return &Sandboxes{
		Sandboxes:   host,
		log:         log,
		createdAt:   time.Now(),
		wake:        make(chan struct{}, 1),
		ready:       make(chan struct{}),
		known:       map[string]cluster.Attachment{},
		unconfirmed: map[string]bool{},
		busy:        map[string]bool{},
		releasing:   map[string]bool{},
		idleSince:   map[string]time.Time{},
	}
}

// SetSwarm sets the connection to the swarm. Call it once, after the node has restored its membership; until then,
// containers that need an attachment wait.
func (s *Sandboxes) SetSwarm(swarm Swarm) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.swarm = swarm
	close(s.ready)
}

// SetAttachments records the node's attachments as listed by its manager.
func (s *Sandboxes) SetAttachments(list []cluster.Attachment) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for id := range s.known {
		if !s.unconfirmed[id] {
			delete(s.known, id)
		}
	}

	for _, a := range list {
		s.known[a.TaskID] = a
		delete(s.unconfirmed, a.TaskID)
	}

	for id := range s.releasing {
		if _, ok := s.known[id]; !ok {
			delete(s.releasing, id)
		}
	}

	wait.Wake(s.wake)
}

// Run releases unused attachments until ctx is done.
func (s *Sandboxes) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()

	for {
		select {
		case <-s.wake:
		case <-timer.C:
		case <-ctx.Done():
			return nil
		}

		ids, inGrace := s.findUnused(time.Now())
		if err := s.releaseAttachments(ctx, ids); err != nil && ctx.Err() == nil {
			s.log.Debug("cannot release attachments yet", "error", err)
		}

		timer.Reset(wait.UntilTick(time.Now(), releaseInterval))
		if inGrace {
			timer.Reset(releaseGracePeriod)
		}
	}
}

// findUnused returns the attachments that have been unused for releaseGracePeriod, and whether others are still
// within it.
func (s *Sandboxes) findUnused(now time.Time) (ids []string, inGrace bool) {
	s.mu.Lock()
	isEmpty := len(s.known)+len(s.idleSince) == 0
	s.mu.Unlock()
	if isEmpty { // as on most nodes, which need not describe all their networks then
		return nil, false
	}

	endpoints := map[string]map[string]network.EndpointResource{}
	for _, n := range s.LocalNetworks() {
		endpoints[n.ID] = n.Containers
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	idle := map[string]time.Time{}
	for id, a := range s.known {
		p, used := endpoints[a.NetworkID][a.ContainerID]
		if s.busy[a.ContainerID] || (used && p.IPv4Address.Addr() == a.Addr) {
			continue
		}

		since, wasIdle := s.idleSince[id]
		if !wasIdle {
			since = now
		}

		idle[id] = since
		if now.Sub(since) >= releaseGracePeriod {
			ids = append(ids, id)
		} else {
			inGrace = true
		}
	}

	s.idleSince = idle
	return ids, inGrace
}

// staleAttachments returns a container's attachments that do not match addrs, its current addresses by network ID.
func (s *Sandboxes) staleAttachments(container string, addrs map[string]netip.Addr) (ids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for id, a := range s.known {
		if a.ContainerID == container && addrs[a.NetworkID] != a.Addr {
			ids = append(ids, id)
		}
	}
	return ids
}

// releaseAttachments asks the swarm to delete attachments.
func (s *Sandboxes) releaseAttachments(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}

	s.mu.Lock()
	swarm := s.swarm
	for _, id := range ids {
		s.releasing[id] = true
	}
	s.mu.Unlock()

	if swarm == nil {
		return nil // Run retries later
	}

	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	err := swarm.Detach(ctx, ids)

	s.mu.Lock()
	defer s.mu.Unlock()

	for _, id := range ids {
		switch {
		case err == nil:
			delete(s.known, id)
			delete(s.unconfirmed, id)
		case errors.Is(err, ErrNoManager):
			delete(s.releasing, id)
		}
	}

	return err
}

// FindNetwork implements engine.LocalNetworks. It also finds swarm networks that are not on this host. An exact match
// wins over an ID prefix, since a name like "db" could be either.
func (s *Sandboxes) FindNetwork(ref string) (*network.Inspect, error) {
	n, err := s.Sandboxes.FindNetwork(ref)
	lookupFailed := err != nil && !errdefs.IsNotFound(err) && !errdefs.IsInvalidArgument(err)
	if lookupFailed || (err == nil && matchesExactly(n, ref)) {
		return n, err
	}

	s.mu.Lock()
	swarm := s.swarm
	s.mu.Unlock()
	if swarm == nil {
		return n, err
	}

	ctx, cancel := context.WithTimeout(context.Background(), findTimeout)
	defer cancel()

	remote, findErr := swarm.Find(ctx, ref)
	if findErr == nil && (errdefs.IsNotFound(err) || matchesExactly(remote, ref)) {
		return remote, nil
	}

	return n, err
}

// matchesExactly reports whether ref is the network's name or full ID.
func matchesExactly(n *network.Inspect, ref string) bool { return n.Name == ref || n.ID == ref }

// Attach implements engine.Sandboxes.
func (s *Sandboxes) Attach(ctx context.Context, container string, a engine.Attachment) (engine.Sandbox, error) {
	a.Networks = slices.Clone(a.Networks)
	for i, r := range a.Networks {
		if s.joinsByID(r, a.Task != "") {
			a.Networks[i].Network = r.NetworkID
		}
	}

	if a.Task != "" || a.Networks == nil {
		return s.Sandboxes.Attach(ctx, container, a)
	}

	s.setBusy(container, true)
	defer s.setBusy(container, false)

	timeout := attachTimeout
	if time.Since(s.createdAt) < startupPeriod {
		timeout = startupAttachTimeout
	}

	waitCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	addrs := map[string]netip.Addr{} // IPv4 address by network ID
	for i, r := range a.Networks {
		n, err := s.Sandboxes.FindNetwork(r.Network)
		if (err == nil && !matchesExactly(n, r.Network)) || errdefs.IsInvalidArgument(err) {
			n, err = s.FindNetwork(r.Network)
		}

		if err == nil && n.Scope != "swarm" {
			continue
		}

		var att cluster.Attachment
		if err == nil {
			endpoint := n.Containers[container]
			att.NetworkID = n.ID
			att.Addr, att.Addr6 = endpoint.IPv4Address.Addr(), endpoint.IPv6Address.Addr()
		}

		if !att.Addr.IsValid() || !att.MatchesAddrs(r.Addr, r.Addr6) { // not yet attached as requested
			if a.Restoring { // waiting would hold up the daemon, which connects to the swarm only afterwards
				return engine.Sandbox{}, errdefs.ErrNotFound.WithMessage(fmt.Sprintf(
					"the container's endpoint on network %s was lost: restart the container", r.Network))
			}

			got, err := s.acquireAttachment(waitCtx, container, a.Name, att.NetworkID, r)
			if err != nil {
				return engine.Sandbox{}, err
			}

			att = *got
		}

		a.Networks[i].Network = att.NetworkID
		a.Networks[i].Addr, a.Networks[i].Addr6 = att.Addr, att.Addr6
		addrs[att.NetworkID] = att.Addr
	}

	sandbox, err := s.attachWhenReady(ctx, waitCtx, container, a, addrs)
	if err != nil {
		return sandbox, err
	}

	if err := s.releaseAttachments(ctx, s.staleAttachments(container, addrs)); err != nil {
		s.log.Debug("cannot release a container's old attachments yet", "container", container, "error", err)
	}

	return sandbox, nil
}

// joinsByID reports whether r must refer to its network by ID. A task always does. Other containers go by name, so that
// they find a network that was recreated, unless a local network has the name of their swarm network.
func (s *Sandboxes) joinsByID(r engine.EndpointRequest, isTask bool) bool {
	if r.NetworkID == "" {
		return false
	}
	if isTask {
		return true
	}

	named, err := s.Sandboxes.FindNetwork(r.Network)
	if err != nil || named.Scope == "swarm" || named.ID == r.NetworkID {
		return false
	}

	_, err = s.FindNetwork(r.NetworkID)
	return err == nil
}

func (s *Sandboxes) setBusy(id string, busy bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if busy {
		s.busy[id] = true
		return
	}

	delete(s.busy, id)
	wait.Wake(s.wake)
}

// acquireAttachment returns the container's existing attachment to a swarm network, or requests a new one. networkID
// is empty if the network is not on this host yet.
func (s *Sandboxes) acquireAttachment(
	ctx context.Context,
	container, name, networkID string,
	r engine.EndpointRequest,
) (*cluster.Attachment, error) {
	select {
	case <-s.ready:
	case <-ctx.Done():
		return nil, timeoutError(ctx)
	}

	req := cluster.AttachRequest{
		TaskID:      cluster.NewID(),
		ContainerID: container,
		Network:     cmp.Or(networkID, r.Network),
		Addr:        r.Addr,
		Addr6:       r.Addr6,
		Names:       r.Names,
	}
	if len(req.Names) == 0 {
		req.Names = []string{name}
	}

	existing, ok := s.findReusable(container, networkID, &req)
	if ok {
		return existing, nil
	}

	s.mu.Lock()
	swarm := s.swarm
	s.mu.Unlock()

	for {
		att, err := swarm.Attach(ctx, req)
		switch {
		case err == nil:
			s.mu.Lock()
			defer s.mu.Unlock()
			s.known[att.TaskID] = *att
			s.unconfirmed[att.TaskID] = true
			return att, nil
		case errdefs.IsNotFound(err):
			return nil, errdefs.ErrNotFound.WithMessage(fmt.Sprintf("network %s not found", r.Network))
		case errdefs.IsPermissionDenied(err):
			return nil, attachError(r.Network,
				"rpc error: code = PermissionDenied desc = network "+r.Network+" not manually attachable")
		case errdefs.IsInvalidArgument(err):
			return nil, attachError(r.Network, err.Error())
		}

		if wait.Sleep(ctx, attachRetryInterval) != nil {
			return nil, attachError(r.Network, fmt.Sprintf("%s: %s", timeoutError(ctx), err))
		}
	}
}

// findReusable returns an attachment of the container that matches the request and is not being released. If it sees
// one that is being released, it flags req to ask for a new one.
func (s *Sandboxes) findReusable(container, networkID string, req *cluster.AttachRequest) (*cluster.Attachment, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, a := range s.known {
		switch {
		case a.ContainerID != container:
		case s.releasing[a.TaskID]:
			req.Anew = true
		case a.NetworkID == networkID && a.MatchesAddrs(req.Addr, req.Addr6):
			return &a, true
		}
	}

	return nil, false
}

// attachWhenReady attaches the container as soon as all of its networks have reached this host.
func (s *Sandboxes) attachWhenReady(
	ctx, waitCtx context.Context,
	container string,
	a engine.Attachment,
	addrs map[string]netip.Addr,
) (engine.Sandbox, error) {
	for {
		missing := false
		for n := range addrs {
			if _, err := s.Sandboxes.FindNetwork(n); errdefs.IsNotFound(err) {
				missing = true
			}
		}

		if !missing {
			full := a
			full.Networks = s.withEgress(a.Networks)
			sandbox, err := s.Sandboxes.Attach(ctx, container, full)
			if err == nil || len(addrs) == 0 || !errdefs.IsUnavailable(err) || !s.hasSwarm() {
				return sandbox, err
			}
		}

		if wait.Sleep(waitCtx, networkPollInterval) != nil {
			return engine.Sandbox{}, timeoutError(waitCtx)
		}
	}
}

// hasSwarm reports whether the node has restored its membership. Before that the engine only adopts running
// containers, and no network will arrive that is worth waiting for.
func (s *Sandboxes) hasSwarm() bool {
	return wait.IsClosed(s.ready)
}

// withEgress adds the default bridge if the container has no other route to the outside, since an overlay network
// reaches only its own containers. Docker uses docker_gwbridge for this.
func (s *Sandboxes) withEgress(list []engine.EndpointRequest) []engine.EndpointRequest {
	needsEgress := false
	for _, r := range list {
		n, err := s.Sandboxes.FindNetwork(r.Network)
		switch {
		case err != nil || n.Internal:
		case n.Scope != "swarm":
			return list
		default:
			needsEgress = true
		}
	}

	if !needsEgress {
		return list
	}

	return append(slices.Clone(list), engine.EndpointRequest{Network: local.Bridge, IsIsolated: true})
}

// Detach implements engine.Sandboxes.
func (s *Sandboxes) Detach(ctx context.Context, id string) error {
	s.setBusy(id, true)
	defer s.setBusy(id, false) // wakes Run, which releases the attachments
	return s.Sandboxes.Detach(ctx, id)
}

// attachError returns Docker's error for a failed attachment.
func attachError(networkName, reason string) error {
	//lint:ignore ST1005 Docker's words
	return fmt.Errorf("Could not attach to network %s: %s", networkName, reason)
}

// timeoutError returns Docker's error for an attachment that timed out or was canceled.
func timeoutError(ctx context.Context) error {
	return fmt.Errorf(
		"attaching to network failed, make sure your network options are correct and check manager logs: %w",
		ctx.Err())
}
