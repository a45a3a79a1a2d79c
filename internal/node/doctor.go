package node

import (
	"context"
	"net/netip"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/dispatch/protocol"
	"shoal.dev/shoal/internal/doctor"
	"shoal.dev/shoal/internal/httpapi"
	"shoal.dev/shoal/internal/network/firewall"
	"shoal.dev/shoal/internal/network/ruleset"
)

// newFirewallKeeper returns the watcher of other programs' packet filters.
func (n *localNode) newFirewallKeeper() *firewall.Keeper {
	return firewall.NewKeeper(firewall.Config{
		Nft:        doctor.Nft,
		Generation: ruleset.Generation,
		Log:        n.log,
		Question: func() firewall.Question {
			q := doctor.ThisHost().Question(&doctor.Facts{IPv6: n.hasIPv6()})
			q.Ports = nil // only `doctor` checks ports; a closed one alone does not break a task
			return q
		},
	}, n.cfg.ManagesFirewall())
}

// hasIPv6 reports whether a local network has IPv6, or both the host and the routing mesh have it.
func (n *localNode) hasIPv6() bool {
	if m := n.member.Load(); m != nil && m.agent.Load() != nil && n.machine.Addrs != nil {
		desired, _ := m.agent.Load().Network()
		meshHasIPv6 := desired.Ingress != nil && desired.Ingress.Subnet6.IsValid()
		isIPv6 := func(a netip.Addr) bool { return a.Is6() && !a.IsLoopback() }
		if meshHasIPv6 && slices.ContainsFunc(n.machine.Addrs(), isIPv6) {
			return true
		}
	}
	return slices.ContainsFunc(n.engine.LocalNetworks(), func(i network.Inspect) bool {
		return i.EnableIPv6 && i.Scope == "local"
	})
}

// Examine runs the checks of `shoal doctor` on this host.
func (n *localNode) Examine(ctx context.Context, peers []string) *doctor.Report {
	f := doctor.DefaultFacts()
	f.Running = true
	f.Runtime = n.cfg.Runtime
	f.DataRoot = n.cfg.DataRoot
	f.Cleanup = n.cfg.DiskCleanup
	f.Full = n.cfg.DiskFull
	f.Relief = diskHysteresis
	f.MaxOffset = protocol.MaxClockOffset
	f.Managed = n.currentConfig().ManagesFirewall()
	f.IPv6 = n.hasIPv6()
	f.Peers = peers
	f.Encrypted = uint16(n.cfg.EncryptedPort)
	f.Unencrypted = n.encryption().Failure

	if m := n.member.Load(); m != nil {
		f.Member = true
		f.Tunnels = m.state.DataPathPort
		if at, err := netip.ParseAddrPort(m.state.ListenAddr); err == nil {
			f.Port = at.Port()
		}

		f.Peers = append(f.Peers, m.otherManagerAddrs()...)
		f.Clocks = n.clockOffsets(ctx, m)
		if a := m.agent.Load(); a != nil {
			desired, _ := a.Network()
			if i := desired.OnMesh(); i >= 0 {
				f.From = desired.Ingress.Nodes[i].Underlay
				f.Sealed = desired.Ingress.Encrypted
			}
		}
	}

	report := doctor.ThisHost().Examine(ctx, f)
	report.Findings = append([]doctor.Finding{n.daemonFinding()}, report.Findings...)
	return report
}

// otherManagerAddrs returns the addresses of the known managers, except this node.
func (m *member) otherManagerAddrs() []string {
	m.mu.Lock()
	defer m.mu.Unlock()

	var all []string
	for _, p := range m.state.Managers {
		if p.NodeID != m.state.NodeID {
			all = append(all, p.Addr)
		}
	}

	return all
}

// daemonFinding reports the daemon's version and swarm status.
func (n *localNode) daemonFinding() doctor.Finding {
	found := doctor.Finding{Check: "daemon", Level: doctor.OK, Found: "shoald " + n.version + " runs"}

	switch m := n.member.Load(); {
	case n.suspended.Load() != nil && n.suspended.Load().logDamage != "":
		found.Level = doctor.Failure
		found.Found += ". " + n.suspended.Load().logDamage
		found.Remedy = "shoal swarm leave --force"
	case n.suspended.Load() != nil:
		found.Level = doctor.Failure
		found.Found += ", and is locked: swarm commands are unavailable"
		found.Remedy = "shoal swarm unlock"
	case m == nil:
		found.Found += ", in no swarm"
	case m.manager == nil:
		found.Found += ", a worker"
	default:
		found.Found += ", a manager"
		if err := m.manager.CheckWritable(); err != nil {
			found.Level = doctor.Failure
			found.Found += ": " + err.Error()
			found.Remedy = "shoal swarm health"
		}
	}

	return found
}

// clockOffsets compares this host's clock with those of managers.
func (n *localNode) clockOffsets(ctx context.Context, m *member) []doctor.Clock {
	if m.manager == nil {
		if ahead := m.clockAhead.Load(); ahead != nil {
			return []doctor.Clock{{Of: "the manager that this node is connected to", Offset: -*ahead}}
		}

		return nil
	}

	h, err := n.Health(ctx)
	if err != nil {
		return nil // daemonFinding reports the cause
	}

	var all []doctor.Clock
	for _, o := range h.Managers {
		if o.Reachable && o.ID != m.state.NodeID {
			all = append(all, doctor.Clock{Of: "manager " + o.Hostname, Offset: o.ClockOffset})
		}
	}

	return all
}

// Health reports the state of the swarm's managers. This node must be one of them.
func (n *localNode) Health(ctx context.Context) (*httpapi.SwarmHealth, error) {
	m := n.member.Load()
	switch {
	case n.suspended.Load() != nil:
		return nil, errdefs.ErrUnavailable.WithMessage(n.suspended.Load().suspensionReason())
	case m == nil:
		return nil, errdefs.ErrUnavailable.WithMessage(control.NotInSwarm)
	case m.manager == nil:
		return nil, errdefs.ErrUnavailable.WithMessage(control.NotManager)
	}

	return m.manager.Health(ctx)
}
