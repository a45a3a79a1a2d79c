package manager

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/hostaddr"
)

const (
	// pathAddress takes an addressRequest with a manager's new advertise address.
	pathAddress = "/manager/v1/address"

	// announceTimeout bounds one attempt to announce a new address.
	announceTimeout       = 5 * time.Second
	announceRetryInterval = time.Second
	// addressChangeTimeout bounds [Manager.WaitAddressKnown].
	addressChangeTimeout = 15 * time.Second
)

type addressRequest struct{ NodeID, Addr string }

// AnnounceAddress reports this manager's new address to the leader. A follower goes through any other manager,
// because after a move it may no longer know the leader. An invalid-argument error means that the leader could not
// reach it at addr.
func (m *Manager) AnnounceAddress(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()

	req := addressRequest{NodeID: m.cfg.NodeID, Addr: addr}
	if m.raft.IsLeader() {
		return m.setAddress(ctx, req)
	}

	m.peers.closeFromLostAddrs(hostaddr.IsAssigned)
	errs := []error{errdefs.ErrUnavailable.WithMessage(control.NoLeader)}
	for _, p := range m.Managers() {
		if p.NodeID == m.cfg.NodeID {
			continue
		}

		err := m.Call(ctx, p.Addr, pathAddress, req, nil)
		if err == nil || errdefs.IsInvalidArgument(err) {
			return err
		}

		errs = append(errs, fmt.Errorf("%s: %w", p.Addr, err))
	}

	return errors.Join(errs...)
}

// recordAddress runs setAddress on the leader.
func (m *Manager) recordAddress(ctx context.Context, req addressRequest) error {
	set := func(ctx context.Context) error { return m.setAddress(ctx, req) }
	return m.runOnLeader(ctx, set, pathAddress, req, nil)
}

// setAddress verifies a manager's new address and updates Raft and its record. It must run on the leader.
func (m *Manager) setAddress(ctx context.Context, req addressRequest) error {
	host, _, err := net.SplitHostPort(req.Addr)
	if err != nil {
		return hostaddr.InvalidAdvertise(req.Addr)
	}

	addr, err := netip.ParseAddr(host)
	if err != nil {
		return hostaddr.InvalidAdvertise(req.Addr)
	}

	l, err := m.peers.get(ctx, req.Addr)
	if err != nil {
		return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
			"manager %s is not found at %s, so its address is not changed: %s", req.NodeID, req.Addr, err))
	}
	if id := l.Peer().NodeID; id != req.NodeID {
		return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
			"%s belongs to node %s, not manager %s", req.Addr, id, req.NodeID))
	}
	if err := m.raft.SetAddress(ctx, req.NodeID, req.Addr); err != nil {
		return err
	}

	_, err = m.store.Update(ctx, func(tx *store.Tx) error {
		old, ok := store.Get[*cluster.Node](tx.Snapshot, req.NodeID)
		if !ok {
			return errdefs.ErrNotFound.WithMessage("node " + req.NodeID + " not found")
		}
		if old.ManagerStatus != nil && old.ManagerStatus.Addr == req.Addr {
			return nil
		}

		node := old.Clone().(*cluster.Node)
		if node.ManagerStatus != nil {
			// The data path address follows, unless it was set separately.
			if oldHost, _, _ := net.SplitHostPort(node.ManagerStatus.Addr); oldHost == node.DataPathAddr.String() {
				node.DataPathAddr = addr.Unmap()
			}
		}

		node.ManagerStatus = &swarm.ManagerStatus{Addr: req.Addr}
		node.Status.Addr = addr.Unmap().String()
		tx.Write(store.PutBoth(node))
		return nil
	})
	return err
}

// raftAddr returns this manager's address in the Raft configuration. ok is false until it is a member.
func (m *Manager) raftAddr() (addr string, ok bool) {
	for _, p := range m.Managers() {
		if p.NodeID == m.cfg.NodeID {
			return p.Addr, true
		}
	}

	return "", false
}

// syncAddress announces the advertise address until the Raft configuration has it or ctx is done.
func (m *Manager) syncAddress(ctx context.Context) error {
	for {
		addr, ok := m.raftAddr()
		if ok && addr == m.cfg.AdvertiseAddr {
			return nil
		}

		if ok {
			if err := m.AnnounceAddress(ctx, m.cfg.AdvertiseAddr); err != nil && ctx.Err() == nil {
				m.log.Warn("failed to announce this manager's new address",
					"node", m.cfg.NodeID, "old", addr, "new", m.cfg.AdvertiseAddr,
					"error", err, "again", announceRetryInterval)
			}
		}

		if wait.Sleep(ctx, announceRetryInterval) != nil {
			return nil
		}
	}
}

// WaitAddressKnown waits until the Raft group uses this manager's advertise address and its replica is up to date.
func (m *Manager) WaitAddressKnown(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, addressChangeTimeout)
	defer cancel()

	for {
		if addr, ok := m.raftAddr(); ok && addr == m.cfg.AdvertiseAddr && m.readBarrier(ctx) == nil {
			return nil
		}

		if wait.Sleep(ctx, leaderPollInterval) != nil {
			return errdefs.ErrUnavailable.WithMessage(fmt.Sprintf(
				"this manager now uses the address %s but has not reached a quorum yet: it keeps trying",
				m.cfg.AdvertiseAddr))
		}
	}
}

// openPort listens on the swarm port. If the host has lost the listen address, an existing manager falls back to
// loopback, so that it can start and be given a new address.
func (m *Manager) openPort(c link.ServerConfig) (*link.Server, error) {
	s, err := link.NewServer(c)
	if !errors.Is(err, unix.EADDRNOTAVAIL) {
		return s, err
	}
	if _, statErr := os.Stat(filepath.Join(m.cfg.Dir, "raft", "log.db")); statErr != nil {
		return nil, err // a new manager has no fallback
	}

	_, port, _ := net.SplitHostPort(c.ListenAddr)
	m.log.Error("this manager is unreachable because the host lost its listen address: "+
		`set a new one with "shoal swarm update --advertise-addr"`, "addr", c.ListenAddr)

	c.ListenAddr = net.JoinHostPort("127.0.0.1", port)
	return link.NewServer(c)
}

// LocalAddr returns the address at which this host reaches its own swarm port.
func (m *Manager) LocalAddr() string {
	listen := m.server.Addr().String()
	host, port, _ := net.SplitHostPort(listen)
	if ip := net.ParseIP(host); ip == nil || ip.IsUnspecified() {
		return net.JoinHostPort("127.0.0.1", port)
	}

	return listen
}

// AddressWarnings returns a warning for each address that a node advertises but does not have, or that the
// tunnels of most nodes cannot reach.
func AddressWarnings(snap *store.Snapshot) (out []string) {
	_, hasMesh := snap.IngressNetwork()
	for n := range store.List[*cluster.Node](snap) {
		if n.IsBehindNAT() && !hasMesh {
			out = append(out, fmt.Sprintf("node %s is behind NAT, and has no relay without an ingress network: "+
				`run "shoal network create --driver overlay --ingress ingress"`, n.Description.Hostname))
		}
		if n.IsBehindNAT() {
			continue
		}

		advertised := []string{n.DataPathAddr.String()}
		if n.ManagerStatus != nil {
			advertised = append(advertised, n.ManagerStatus.Addr)
		}

		out = append(out, hostaddr.UnassignedWarnings(n.Description.Hostname, n.Addrs, advertised...)...)
	}

	return slices.Concat(out, familyWarnings(snap), cloneWarnings(snap))
}

// familyWarnings names the nodes whose tunnels use the rarer address family.
func familyWarnings(snap *store.Snapshot) (out []string) {
	var ipv4, ipv6 []*cluster.Node
	for n := range store.List[*cluster.Node](snap) {
		switch {
		case n.DataPathAddr.Is4():
			ipv4 = append(ipv4, n)
		case n.DataPathAddr.Is6():
			ipv6 = append(ipv6, n)
		}
	}

	rarer, usual := ipv6, "IPv4"
	if len(ipv4) < len(ipv6) {
		rarer, usual = ipv4, "IPv6"
	}

	for _, n := range rarer {
		out = append(out, fmt.Sprintf("node %s tunnels from %s, but other nodes use %s, so their tasks cannot reach "+
			"each other: let it leave, and join with an %[3]s --data-path-addr",
			n.Description.Hostname, n.DataPathAddr, usual))
	}

	return out
}
