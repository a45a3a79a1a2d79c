// Package attach puts plain containers, those that a user starts, on the swarm's networks.
//
// It decides when the swarm is asked for a place, how long a container waits for it, and when a place is given back. It
// stands between the engine and the host's network, and owns nothing that lasts: what the swarm holds for this node, the
// node's manager says, and what containers hold, the host's network does. A place that the swarm holds and no container
// does is given back; so nothing is lost by a restart, of the daemon or the host. It never gives an address.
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
	"shoal.dev/shoal/internal/network/local"
)

const (
	// attachTimeout is how long a container waits for its place; Docker's. A host that has just started may have to wait for
	// the swarm's managers to do so, too: within youth of its start it has patienceYoung.
	attachTimeout        = 20 * time.Second
	startupAttachTimeout = 90 * time.Second
	startupPeriod        = 2 * time.Minute
	// attachRetryInterval is the time between two tries to ask the swarm, and lookAgain between two looks whether a network has come.
	attachRetryInterval = 200 * time.Millisecond
	networkPollInterval = 10 * time.Millisecond
	// findTimeout bounds the question whether the swarm has a network.
	findTimeout = 5 * time.Second
	// releaseGracePeriod is how long the place of a container that has ended is kept for it: one that is restarted keeps its address, and
	// needs no manager for that.
	releaseGracePeriod = time.Second
	// releaseTimeout bounds one try to give places back, and returnAgain is the time between two.
	releaseTimeout  = 2 * time.Second
	releaseInterval = 5 * time.Second
)

// ErrAway says that no manager can be reached, so that nothing was asked.
var ErrAway = errors.New("there is no connection to a manager")

// Swarm is the swarm as this node reaches it. Errors are NotFound, PermissionDenied and InvalidArgument where asking again
// is of no use; NotFound, without a swarm; [ErrAway] while nobody can be asked.
type Swarm interface {
	Find(ctx context.Context, network string) (*network.Inspect, error)
	Attach(ctx context.Context, r cluster.AttachRequest) (*cluster.Attachment, error)
	Detach(ctx context.Context, taskIDs []string) error
}

// Sandboxes is a host's network with the swarm's networks. It implements engine.Sandboxes; its methods are safe for
// concurrent use, and for one container the engine calls one at a time.
type Sandboxes struct {
	engine.Sandboxes
	log       *slog.Logger
	createdAt time.Time
	wake      chan struct{} // capacity 1

	ready       chan struct{} // closed once swarm is there
	mu          sync.Mutex    // guards what follows
	swarm       Swarm
	known       map[string]cluster.Attachment // what the swarm holds for this node, by the ID of its task
	unconfirmed map[string]bool               // of those, what it has not told yet but answered
	busy        map[string]bool               // containers whose places are being changed
	releasing   map[string]bool               // attachments that the swarm was asked to take back: it may do so at any time
	idleSince   map[string]time.Time          // since when no container holds an attachment
}

// New returns the network of host with no swarm yet; see [Sandboxes.Begin].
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

// Begin says how the swarm is reached, once the node has taken up its membership. Until then containers wait.
func (s *Sandboxes) Begin(swarm Swarm) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.swarm = swarm
	close(s.ready)
}

// Take says what the swarm holds for this node.
func (s *Sandboxes) Take(list []cluster.Attachment) {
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

	s.wakeReleaser()
}

func (s *Sandboxes) wakeReleaser() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Run gives back what no container holds until ctx ends.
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
			s.log.Debug("attachments are not given back yet", "error", err)
		}

		if timer.Reset(releaseInterval); inGrace {
			timer.Reset(releaseGracePeriod)
		}
	}
}

// findUnused are the attachments that no container has held for a while, and whether there may soon be others.
func (s *Sandboxes) findUnused(now time.Time) (ids []string, inGrace bool) {
	endpoints := map[string]map[string]network.EndpointResource{}
	for _, n := range s.LocalNetworks() {
		endpoints[n.ID] = n.Containers
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	idle := map[string]time.Time{}
	for id, a := range s.known {
		p, used := endpoints[a.NetworkID][a.ContainerID]
		if s.busy[a.ContainerID] || used && p.IPv4Address.Addr() == a.Addr {
			continue
		}

		since, wasIdle := s.idleSince[id]
		if !wasIdle {
			since = now
		}

		if idle[id] = since; now.Sub(since) >= releaseGracePeriod {
			ids = append(ids, id)
		} else {
			inGrace = true
		}
	}

	s.idleSince = idle
	return ids, inGrace
}

// staleAttachments are the attachments of a container that are not its places.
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
		return nil // it is tried again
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
		case errors.Is(err, ErrAway):
			delete(s.releasing, id)
		}
	}

	return err
}

// FindNetwork implements engine.LocalNetworks: it also finds networks of the swarm that are not on this host. One that is called so
// is meant rather than any whose ID happens to begin so: "db" could be either.
func (s *Sandboxes) FindNetwork(ref string) (*network.Inspect, error) {
	n, err := s.Sandboxes.FindNetwork(ref)
	if err == nil && matchesExactly(n, ref) || err != nil && !errdefs.IsNotFound(err) && !errdefs.IsInvalidArgument(err) {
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
	if remote, findErr := swarm.Find(ctx, ref); findErr == nil && (errdefs.IsNotFound(err) || matchesExactly(remote, ref)) {
		return remote, nil
	}

	return n, err
}

// matchesExactly says whether a network has the name or the ID, and not only an ID that begins so.
func matchesExactly(n *network.Inspect, ref string) bool { return n.Name == ref || n.ID == ref }

// Attach implements engine.Sandboxes.
func (s *Sandboxes) Attach(ctx context.Context, container string, a engine.Attachment) (engine.Sandbox, error) {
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

	requests := a.Networks
	a.Networks = slices.Clone(requests)
	addrs := map[string]netip.Addr{} // by network; one of IPv6 goes with each
	for i, r := range requests {
		n, err := s.Sandboxes.FindNetwork(r.Network)
		if err == nil && !matchesExactly(n, r.Network) || errdefs.IsInvalidArgument(err) {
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

		if !att.Addr.IsValid() || !att.Fits(r.Addr, r.Addr6) { // else it is there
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
		s.log.Debug("a container's last place is not given back yet", "container", container, "error", err)
	}

	return sandbox, nil
}

func (s *Sandboxes) setBusy(id string, busy bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if busy {
		s.busy[id] = true
		return
	}
	delete(s.busy, id)
	s.wakeReleaser()
}

// acquireAttachment is the container's on a network of the swarm: the one that it had, or a new one. networkID is "" if the network is
// not on this host yet.
func (s *Sandboxes) acquireAttachment(ctx context.Context, container, name, networkID string, r engine.EndpointRequest) (*cluster.Attachment, error) {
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

		select {
		case <-time.After(attachRetryInterval):
		case <-ctx.Done():
			return nil, attachError(r.Network, fmt.Sprintf("%s: %s", timeoutError(ctx), err))
		}
	}
}

// findReusable is the place that the swarm keeps for the container, if that is what is asked for and nobody has been asked to take
// it back.
func (s *Sandboxes) findReusable(container, networkID string, req *cluster.AttachRequest) (*cluster.Attachment, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, a := range s.known {
		switch {
		case a.ContainerID != container:
		case s.releasing[a.TaskID]:
			req.Anew = true
		case a.NetworkID == networkID && a.Fits(req.Addr, req.Addr6):
			return &a, true
		}
	}

	return nil, false
}

// attachWhenReady attaches the container as soon as its networks are on this host.
func (s *Sandboxes) attachWhenReady(ctx, waitCtx context.Context, container string, a engine.Attachment, addrs map[string]netip.Addr) (engine.Sandbox, error) {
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

		select {
		case <-time.After(networkPollInterval):
		case <-waitCtx.Done():
			return engine.Sandbox{}, timeoutError(waitCtx)
		}
	}
}

// hasSwarm says whether the node has taken up its membership. Before that, what runs is only taken over, and nothing comes that
// would be worth waiting for.
func (s *Sandboxes) hasSwarm() bool {
	select {
	case <-s.ready:
		return true
	default:
		return false
	}
}

// withEgress adds the network bridge where a container has no other way out: an overlay network leads to its containers
// only. In Docker that is docker_gwbridge.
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

	return append(slices.Clone(list), engine.EndpointRequest{Network: local.Bridge})
}

// Detach implements engine.Sandboxes.
func (s *Sandboxes) Detach(ctx context.Context, id string) error {
	s.setBusy(id, true)
	defer s.setBusy(id, false) // Run looks then
	return s.Sandboxes.Detach(ctx, id)
}

// attachError says why a container is not on a network.
func attachError(networkName, reason string) error {
	//lint:ignore ST1005 Docker's words
	return fmt.Errorf("Could not attach to network %s: %s", networkName, reason)
}

// timeoutError is Docker's word for a place that did not come in time, or that the caller did not wait.
func timeoutError(ctx context.Context) error {
	return fmt.Errorf(
		"attaching to network failed, make sure your network options are correct and check manager logs: %w",
		ctx.Err())
}
