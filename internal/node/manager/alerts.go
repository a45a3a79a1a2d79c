package manager

import (
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/dispatch"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/alert"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/monitor/alertrules"
	"shoal.dev/shoal/internal/monitor/notify"
)

const majorityCheckInterval = 10 * time.Second

// Sender returns the sender of this manager's notices.
func (m *Manager) Sender() *notify.Sender {
	return &notify.Sender{Store: m.store, Dial: m.cfg.Dial, Log: m.log}
}

// observer provides the planners with the state that is not in the records.
type observer struct {
	*dispatch.Server
	*machineProbes
	manager *Manager
}

var (
	_ alert.SignalObserver      = observer{}
	_ reconcile.RequestObserver = observer{}
	_ reconcile.StopObserver    = observer{}
	_ reconcile.BacklogObserver = observer{}
)

func (o observer) Signals() alertrules.Signals {
	m := o.manager
	s := alertrules.Signals{ClockOffsets: map[string]time.Duration{}, Outside: m.observeOutside()}
	for n := range store.List[*cluster.Node](m.store.Snapshot()) {
		if offset := o.ClockOffset(n.ID); offset != 0 {
			s.ClockOffsets[n.ID] = offset
		}
	}

	s.ExpiredWorkers = m.expired.list()
	s.RefusedLogins = m.logins.Refused()
	s.ClockJump = m.store.LastClockJump()
	s.Reports = m.UsageReports()
	s.Requests.Recent = m.RecentRequests()
	s.Requests.ForErrors = m.usage.requests.sum(usage.ErrorWindow)
	if s.Reports != nil {
		s.Voters = m.reachableVoters()
	}

	return s
}

// observeOutside collects the outcomes of the latest attempts. It does no I/O, since a planner waits for it.
func (m *Manager) observeOutside() alertrules.Outside {
	out := alertrules.Outside{Names: map[string]cluster.DNSName{}, Floating: map[string]error{}}
	for _, name := range m.dns.DescribeNames(m.store.Snapshot()) {
		out.Names[name.Name] = name
	}
	for _, addr := range m.floatingAddresses() {
		out.Floating[addr.String()] = m.floating.Failure(addr)
	}

	out.Cloud = m.cfg.Cloud.ProblemsByService()
	return out
}

// reachableVoters returns, for each voter, whether it responded in the latest round of usage reports.
func (m *Manager) reachableVoters() map[string]bool {
	servers, err := m.raft.Servers()
	if err != nil {
		return nil
	}

	voters, reached := map[string]bool{}, m.usage.reachedManagers()
	for _, s := range servers {
		if s.Voter {
			responded := slices.ContainsFunc(reached, func(p swarm.Peer) bool { return p.NodeID == s.ID })
			voters[s.ID] = responded || s.ID == m.cfg.NodeID
		}
	}

	return voters
}

// watchMajority notifies the receivers when the swarm has no leader that can record an alert.
func (m *Manager) watchMajority(ctx context.Context) error {
	for {
		select {
		case <-wait.Tick(majorityCheckInterval):
		case <-ctx.Done():
			return nil
		}

		m.reportBlockingFault(ctx)
		if a, ok := m.checkMajority(ctx); ok {
			m.reportOutage(ctx, a, a.Subject.Name+" has a leader again", m.HasLeader)
		}
	}
}

// reportOutage sends an alert that the swarm cannot record, and lists it on this manager until isOver returns true.
func (m *Manager) reportOutage(ctx context.Context, a cluster.AlertInfo, outcome string, isOver func() bool) {
	m.outage.Store(&a)
	defer m.outage.Store(nil)

	m.Sender().ReportOutage(ctx, a, outcome, isOver)
}

// checkMajority returns an alert if there has been no leader for too long, and this is the manager to report it: the
// one with the lowest ID among the reachable ones.
func (m *Manager) checkMajority(ctx context.Context) (cluster.AlertInfo, bool) {
	leaderless, snap := m.raft.LeaderlessFor(), m.store.Snapshot()
	self, isKnown := store.Get[*cluster.Node](snap, m.cfg.NodeID)
	if leaderless < leaderTimeout || !isKnown || m.successor.Load() != nil || snap.Swarm().IsSealed() {
		return cluster.AlertInfo{}, false
	}

	rule, _ := alertrules.Find(snap, alertrules.NoMajority)
	if rule.Spec.Off || leaderless < rule.Spec.For {
		return cluster.AlertInfo{}, false
	}

	precedes := func(o shoalapi.ManagerHealth) bool { return o.Reachable && o.Voter && o.ID < self.ID }
	health, err := m.Health(ctx)
	if err != nil || health.Status != shoalapi.StatusNoQuorum || slices.ContainsFunc(health.Managers, precedes) {
		return cluster.AlertInfo{}, false
	}

	name, now := cluster.AlertText(nodeSubject(self).Name), m.store.Now()
	return cluster.AlertInfo{
		ID:      cluster.NewID(),
		Rule:    rule.Spec.Name,
		Subject: cluster.AlertSubject{Kind: cluster.KindSwarm, ID: self.ID, Name: name},
		Level:   rule.Spec.Level,
		What:    "the swarm has no majority, as seen from " + name,
		Why:     health.Reasons[0],
		Since:   now.Add(-leaderless),
		FiredAt: now,
	}, true
}
