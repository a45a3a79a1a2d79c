package node

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/diskbudget"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/monitor/doctor"
	swarmnet "shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/firewall"
	"shoal.dev/shoal/internal/network/ruleset"
	"shoal.dev/shoal/internal/volume/homes"
)

// newFirewallWatcher returns the watcher of other programs' packet filters.
func (n *localNode) newFirewallWatcher() *firewall.Watcher {
	return firewall.NewWatcher(firewall.Config{
		Nft:        doctor.RunNft,
		Generation: ruleset.Generation,
		Log:        n.log,
		Traffic: func() firewall.Traffic {
			return doctor.ThisHost().DescribeTraffic(&doctor.Facts{IPv6: n.hasIPv6()})
		},
	}, n.cfg.ManagesFirewall())
}

// hasIPv6 reports whether a local network has IPv6, or both the host and the routing mesh have it.
func (n *localNode) hasIPv6() bool {
	if m := n.member.Load(); m != nil && m.agent.Load() != nil && n.machine.Addrs != nil {
		desired, _ := m.agent.Load().DesiredNetwork()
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

// gatherFacts returns what the checks need to know of the daemon. It asks no other node.
func (n *localNode) gatherFacts(ctx context.Context) doctor.Facts {
	facts := doctor.DefaultFacts()
	facts.Running = true
	facts.Runtime = n.cfg.Runtime
	facts.BuildKit = n.cfg.BuildKitPath
	facts.DataRoot = n.cfg.DataRoot
	facts.CleanupPercent = n.cfg.DiskCleanup
	facts.FullPercent = n.cfg.DiskFull
	facts.FullHysteresis = diskbudget.Hysteresis
	facts.MaxOffset = protocol.MaxClockOffset
	facts.FirewallManaged = n.currentConfig().ManagesFirewall()
	facts.IPv6 = n.hasIPv6()
	facts.EncryptedPort = uint16(n.cfg.EncryptedPort)
	facts.EncryptionProblem = n.encryption().Failure
	if n.runcFallbacks != nil {
		facts.RuncFallbacks = n.runcFallbacks().Reasons
	}

	containers, _ := n.engine.List(ctx, engine.ListOptions{}) // the trial of a container reports a broken engine
	facts.Published = doctor.ListContainerPorts(containers)
	if m := n.manager(); m != nil {
		if console := m.Store().Snapshot().Console(); console != nil {
			facts.ConsolePort = console.Spec.Port
		}
	}

	if m := n.member.Load(); m != nil {
		facts.Member = true
		facts.TunnelPort = m.state.DataPathPort
		if at, err := netip.ParseAddrPort(m.state.ListenAddr); err == nil {
			facts.Port = at.Port()
		}

		if a := m.agent.Load(); a != nil {
			desired, _ := a.DesiredNetwork()
			facts.UsesEncryption = desired.NeedsWireGuard()
			facts.ServesEdge = desired.Edge != nil
			markClientLists(facts.Published, desired.PortLists)
			if i := desired.SelfIndex(); i >= 0 {
				facts.HasOtherNodes = len(desired.Ingress.Nodes) > 1
				facts.TunnelAddr = desired.Ingress.Nodes[i].Underlay
				facts.Published = append(facts.Published, listMeshPorts(desired.Ingress)...)
			}
		}
	}

	return facts
}

// markClientLists notes which of the containers' ports admit only some clients.
func markClientLists(ports []doctor.PublishedPort, lists []swarmnet.PortList) {
	for i, p := range ports {
		ports[i].HasClientList = slices.ContainsFunc(lists, func(l swarmnet.PortList) bool {
			return l.Port == cluster.HostPort{Protocol: p.Proto, Port: uint32(p.Number)}
		})
	}
}

// listMeshPorts returns the ports that lead to a task, and not only from the loopback.
func listMeshPorts(mesh *swarmnet.Ingress) (ports []doctor.PublishedPort) {
	isOuter := func(p netip.Prefix) bool { return !p.Addr().IsLoopback() }
	for _, p := range mesh.Ports {
		if len(p.Backends) == 0 || p.Publishing.IsRestricted() && !slices.ContainsFunc(p.Publishing.At, isOuter) {
			continue
		}

		ports = append(ports, doctor.PublishedPort{
			Proto:         p.Protocol,
			Number:        p.Published,
			Target:        p.Backends[0].Port,
			HasClientList: p.Publishing != nil && p.Publishing.From != "",
		})
	}

	return ports
}

// ExamineFirewall runs only the checks of other programs' firewalls.
func (n *localNode) ExamineFirewall(ctx context.Context) *doctor.Report {
	if n.firewall == nil {
		return &doctor.Report{}
	}

	facts := n.gatherFacts(ctx)
	return &doctor.Report{Findings: doctor.ThisHost().ExamineFirewall(ctx, &facts)}
}

// Examine runs the checks of `shoal doctor` on this host. Without trials it only reads.
func (n *localNode) Examine(ctx context.Context, peers []string, trials bool) *doctor.Report {
	facts := n.gatherFacts(ctx)
	facts.Peers = peers
	if m := n.member.Load(); m != nil {
		facts.Peers = append(facts.Peers, m.otherManagerAddrs()...)
		facts.Clocks = n.clockOffsets(ctx, m)
	}

	if trials {
		facts.Trial = TryKernel(ctx)
	}

	report := doctor.ThisHost().Examine(ctx, facts)
	if trials {
		rules := slices.IndexFunc(report.Findings, func(f doctor.Finding) bool { return f.Check == doctor.CheckRules })
		lacksBuilder := slices.ContainsFunc(report.Findings, func(f doctor.Finding) bool {
			return f.Check == doctor.CheckBuilder
		})
		report.Findings = slices.Insert(report.Findings, rules+1, n.tryContainer(ctx, !lacksBuilder)...)
	}

	report.Findings = slices.Concat([]doctor.Finding{n.daemonFinding()}, n.damageFindings(), n.configFindings(),
		report.Findings)
	if m := n.manager(); m != nil {
		report.Findings = append(report.Findings, swarmFindings(m.Store().Snapshot(), m.Store().Now())...)
		report.Findings = append(report.Findings, backupFindings(m.Store().Snapshot(), m.Store().Now())...)
	}

	if trials {
		report.Findings = append(report.Findings, n.tunnelFindings(ctx, peers)...)
	}

	report.Findings = append(report.Findings, n.cloudFindings(ctx)...)
	report.Findings = append(report.Findings, n.vniFindings()...)
	report.Findings = append(report.Findings, n.plainTextFindings()...)
	report.Findings = append(report.Findings, n.copyFindings()...)
	report.Findings = append(report.Findings, n.imageShareFindings()...)
	report.Findings = append(report.Findings, n.asDockerFindings()...)
	report.Findings = append(report.Findings, n.reminderFindings(ctx)...)
	return report
}

// maxIdleSettings limits the settings without effect that a report names.
const maxIdleSettings = 20

// swarmFindings returns warnings about an unfinished upgrade, data at risk and settings without effect.
func swarmFindings(snap *store.Snapshot, now time.Time) []doctor.Finding {
	var findings []doctor.Finding
	warn := func(check, found, remedy string) {
		findings = append(findings, doctor.Finding{
			Check:  check,
			Level:  doctor.Warning,
			Found:  found,
			Remedy: remedy,
		})
	}

	if !snap.UpgradeIsFinished() && len(snap.OldManagers(cluster.Level)) == 0 {
		warn("upgrade", "the upgrade is not finished, so it can still be undone",
			"shoal swarm finish-upgrade")
	}

	for n := range store.List[*cluster.Node](snap) {
		if n.IsTooOld() {
			warn("nodes", n.Description.Hostname+" runs a version that is too old for this swarm",
				"sudo shoal setup, on that node with the current client")
		} else if n.IsStopped() {
			warn("nodes",
				"the daemon of "+n.Description.Hostname+" is stopped, and its tasks are replaced after two minutes",
				"systemctl start shoal, on that node")
		}
	}

	var unfollowed []string
	for svc := range store.List[*cluster.Service](snap) {
		if len(homes.Unfollowed(snap, svc)) > 0 {
			unfollowed = append(unfollowed, svc.Spec.Name)
		}
	}

	if len(unfollowed) > 0 {
		slices.Sort(unfollowed)
		warn("volumes",
			"on another node, these services would start with empty volumes: "+strings.Join(unfollowed, ", "),
			"shoal service update --data follow SERVICE, or --data any if that is intended")
	}

	data := homes.Load(snap)
	for svc := range store.List[*cluster.Service](snap) {
		for _, risk := range data.StandingRisks(svc) {
			warn("volumes", risk.String(), risk.Command)
		}
	}

	for v := range store.List[*cluster.Volume](snap) {
		for _, p := range homes.Problems(snap, v, now) {
			warn("volumes", p.Text, "shoal volume ls --swarm")
		}
	}

	idle := control.SettingsWithoutEffect(snap)
	for _, found := range idle[:min(len(idle), maxIdleSettings)] {
		warn("settings", found, "")
	}
	if more := len(idle) - maxIdleSettings; more > 0 {
		warn("settings", fmt.Sprintf("and %d more", more), "")
	}

	return findings
}

// recordDamage logs a record that was unusable at startup, and keeps it for `shoal doctor`.
func (n *localNode) recordDamage(d durable.Damage) {
	n.log.Error("a stored record is unusable", "error", d.Cause, "effect", d.Effect)
	n.damaged = append(n.damaged, d)
}

// damageFindings returns a warning for each record that was unusable at startup.
func (n *localNode) damageFindings() []doctor.Finding {
	findings := n.findSetAside()
	for _, d := range n.damaged {
		findings = append(findings, doctor.Finding{
			Check:  "records",
			Level:  doctor.Warning,
			Found:  fmt.Sprintf("at startup: %s; %s", d.Cause, d.Effect),
			Remedy: d.Remedy,
		})
	}

	return findings
}

// configFindings returns a warning for each key of daemon.json that was ignored or corrected.
func (n *localNode) configFindings() (findings []doctor.Finding) {
	config := n.currentConfig()
	for _, found := range config.Warnings() {
		findings = append(findings, doctor.Finding{Check: "settings", Level: doctor.Warning, Found: found})
	}
	return findings
}

// daemonFinding reports the daemon's version and swarm status.
func (n *localNode) daemonFinding() doctor.Finding {
	finding := doctor.Finding{Check: "daemon", Level: doctor.OK, Found: "shoald " + n.version + " runs"}

	suspended := n.suspended.Load()
	switch m := n.member.Load(); {
	case suspended != nil && suspended.damage != "":
		finding.Level = doctor.Failure
		finding.Found += ". " + suspended.damage
		finding.Remedy = n.adviseOnDamage(suspended)
	case suspended != nil:
		finding.Level = doctor.Failure
		finding.Found += ", and is locked: swarm commands are unavailable"
		finding.Remedy = "shoal swarm unlock"
	case m == nil:
		finding.Found += ", in no swarm"
	case m.refusalMessage() != "":
		finding.Level = doctor.Failure
		finding.Found += ". " + m.refusalMessage()
	case m.manager == nil && m.roleErrorMessage() != "":
		finding.Level = doctor.Warning
		finding.Found += ", a worker: " + m.roleErrorMessage()
	case m.manager == nil:
		finding.Found += ", a worker"
	default:
		finding.Found += ", a manager"
		if err := m.manager.CheckWritable(); err != nil {
			finding.Level = doctor.Failure
			finding.Found += ": " + err.Error()
			finding.Remedy = "shoal swarm health"
		}
	}

	return finding
}

// clockOffsets compares this host's clock with those of managers.
func (n *localNode) clockOffsets(ctx context.Context, m *member) []doctor.Clock {
	if m.manager == nil {
		if ahead := m.clockAhead.Load(); ahead != nil {
			return []doctor.Clock{{Host: "the manager that this node is connected to", Offset: -*ahead}}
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
			all = append(all, doctor.Clock{Host: "manager " + o.Hostname, Offset: o.ClockOffset})
		}
	}

	return all
}

// Health reports the state of the swarm's managers. This node must be one of them.
func (n *localNode) Health(ctx context.Context) (*shoalapi.SwarmHealth, error) {
	m, err := n.requireManager()
	if err != nil {
		return nil, err
	}
	return m.Health(ctx)
}
