package manager

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	// healthTimeout bounds the request to each manager.
	healthTimeout = 2 * time.Second
	// maxLag is how many log entries a healthy manager may be behind: two seconds of writes at full speed. Some lag
	// is normal during a burst.
	maxLag = 5000
	// minDiskFree is the fraction of the disk that must be free. By default, a node with less takes no new tasks.
	minDiskFree = 0.1
	// maxClockOffset is the tolerated clock skew. Skew first affects certificates and the order of log lines.
	maxClockOffset = protocol.MaxClockOffset
	// maxTunnelProblems limits the tunnels that are named. One node's firewall breaks a tunnel to every other node.
	maxTunnelProblems = 10
)

// pathHealth responds to a POST with a healthReport.
const pathHealth = "/manager/v1/health"

// healthReport is a manager's view of its own state.
type healthReport struct {
	Level       int // 0 before level 9
	LastIndex   uint64
	Leader      string
	LastContact time.Duration // since the last contact with a leader; negative means never
	NotBefore   time.Time     // of the certificate
	NotAfter    time.Time
	DiskFree    uint64
	DiskTotal   uint64
	UsedInodes  int // percent
	DiskFault   usage.DiskFault
	Now         time.Time
	Stall       string   // what holds up the leader's planners, if anything
	Warnings    []string `json:",omitempty"`
	Floating    string   // why it cannot hold a floating address, if so

	receivedAt time.Time // by the clock of the manager that asked
}

func (m *Manager) localHealth() healthReport {
	id := m.cfg.Identity.Get()
	stats := m.raft.Stats()
	r := healthReport{
		Level:       cluster.Level,
		LastIndex:   stats.LastIndex,
		LastContact: -1,
		NotBefore:   id.NotBefore(),
		NotAfter:    id.NotAfter(),
		Now:         time.Now(),
		Warnings:    m.cfg.Cloud.Problems(),
		Floating:    m.floatingProblem(),
	}
	r.Leader, _, _ = m.raft.Leader()
	if !stats.LastContact.IsZero() {
		r.LastContact = max(0, time.Since(stats.LastContact))
	}

	if runner := m.runner.Load(); runner != nil {
		r.Stall = runner.DescribeStall()
	}

	disk := m.inspectDisk()
	r.UsedInodes, r.DiskFault = disk.UsedInodes, disk.Fault

	var fs unix.Statfs_t
	if unix.Statfs(m.cfg.Dir, &fs) == nil {
		r.DiskFree, r.DiskTotal = usableSpace(fs)
	}

	return r
}

// usableSpace leaves reserved blocks out of both figures, as df's percentage and "disk-full" do.
func usableSpace(fs unix.Statfs_t) (free, total uint64) {
	return fs.Bavail * uint64(fs.Bsize), (fs.Blocks - fs.Bfree + fs.Bavail) * uint64(fs.Bsize)
}

func (m *Manager) handleHealth(w http.ResponseWriter, _ *http.Request) {
	rpc.Respond(w, m.localHealth(), nil)
}

// collectReports returns the report of each server, or nil for one that does not respond.
func (m *Manager) collectReports(ctx context.Context, servers []consensus.Server) []*healthReport {
	self := m.localHealth()
	self.receivedAt = self.Now
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()

	reports := make([]*healthReport, len(servers))
	var wg sync.WaitGroup
	for i, s := range servers {
		if s.ID == m.cfg.NodeID {
			reports[i] = &self
			continue
		}

		wg.Go(func() {
			var r healthReport
			err := m.Call(ctx, s.Addr, pathHealth, struct{}{}, &r)
			if err == nil {
				r.receivedAt = time.Now()
				reports[i] = &r
			}
		})
	}

	wg.Wait()
	return reports
}

// Health collects a report from every manager and assesses the swarm. It needs no leader.
func (m *Manager) Health(ctx context.Context) (*shoalapi.SwarmHealth, error) {
	servers, err := m.raft.Servers()
	if err != nil {
		return nil, err
	}

	reports := m.collectReports(ctx, servers)
	h := assessHealth(m.store.Snapshot(), servers, reports, time.Now())
	h.Warnings = slices.Concat(AddressWarnings(m.store.Snapshot()), m.historyWarnings(),
		troubleBeyondManagers(m.store.Snapshot(), m.store.Now()),
		control.DescribeEncryption(m.store.Snapshot()).Warnings())
	for _, r := range reports {
		if r != nil {
			h.Warnings = append(h.Warnings, r.Warnings...)
		}
	}

	if err := m.CheckWritable(); err != nil {
		h.Status = shoalapi.StatusNoQuorum
		h.Reasons = slices.Insert(h.Reasons, 0, err.Error())
	}

	return h, nil
}

// assessHealth combines the managers' reports. reports[i] belongs to servers[i] and is nil if it did not respond.
func assessHealth(
	snap *store.Snapshot,
	servers []consensus.Server,
	reports []*healthReport,
	now time.Time,
) *shoalapi.SwarmHealth {
	h := &shoalapi.SwarmHealth{Reasons: []string{}, Managers: []shoalapi.ManagerHealth{}}
	if s := snap.Swarm(); s != nil {
		h.Epoch = cluster.EpochNumber(s.Epoch)
		h.Level = s.Level
	}

	var newest uint64
	leaderVotes := map[string]int{} // by node ID, how many voters consider it the leader
	for i, r := range reports {
		if r == nil {
			continue
		}

		newest = max(newest, r.LastIndex)
		if r.Leader != "" && servers[i].Voter {
			leaderVotes[r.Leader]++
		}
	}

	for i, s := range servers {
		m := shoalapi.ManagerHealth{
			ID:          s.ID,
			Addr:        s.Addr,
			Voter:       s.Voter,
			LastContact: -1,
		}
		if n, ok := store.Get[*cluster.Node](snap, s.ID); ok {
			m.Hostname = n.Description.Hostname
		}

		if s.Voter {
			h.Voters++
		}

		if r := reports[i]; r != nil {
			m.Reachable = true
			if s.Voter {
				h.Reachable++
			}

			m.Lag = newest - r.LastIndex
			m.LastContact = r.LastContact
			m.CertificateNotAfter = r.NotAfter
			m.CertificateLate = renewalOverdue(r, now)
			m.DiskFree = r.DiskFree
			m.DiskTotal = r.DiskTotal
			m.ClockOffset = r.Now.Sub(r.receivedAt)
		}

		h.Managers = append(h.Managers, m)
	}

	h.Quorum = h.Voters/2 + 1
	h.Tolerance = max(0, h.Reachable-h.Quorum)
	for id, n := range leaderVotes {
		if n >= h.Quorum {
			h.Leader = id
		}
	}

	for i := range h.Managers {
		m := &h.Managers[i]
		m.Leader = m.ID == h.Leader
		h.Reasons = append(h.Reasons, managerProblems(m)...)
		if r := reports[i]; r != nil && m.Voter && h.Leader != "" && r.Leader != h.Leader {
			h.Tolerance = max(0, h.Tolerance-1) // it answers, but takes no part in Raft
			h.Reasons = append(h.Reasons, "manager "+m.Hostname+" does not hear the leader, which tries "+m.Addr)
		}
		if problem := reports[i].describeDisk(); problem != "" {
			h.Reasons = append(h.Reasons, "manager "+m.Hostname+" "+problem)
		}
		if r := reports[i]; r != nil && r.Floating != "" {
			h.Reasons = append(h.Reasons, "manager "+m.Hostname+" "+r.Floating)
		}
	}

	h.Reasons = append(h.Reasons, pendingPromotions(snap, servers)...)
	h.Reasons = append(h.Reasons, planningProblems(snap, reports)...)
	tunnels := tunnelProblems(snap)
	h.Reasons, h.BrokenTunnels = append(h.Reasons, tunnels...), len(tunnels)
	slices.SortFunc(h.Managers, func(a, b shoalapi.ManagerHealth) int {
		return cmp.Or(cmp.Compare(a.Hostname, b.Hostname), cmp.Compare(a.ID, b.ID))
	})

	h.Status = shoalapi.StatusOK
	if len(h.Reasons) > 0 {
		h.Status = shoalapi.StatusDegraded
	}

	switch {
	case h.Reachable < h.Quorum:
		h.Status = shoalapi.StatusNoQuorum
		h.Reasons = slices.Insert(h.Reasons, 0, fmt.Sprintf(
			"%d of %d managers can be reached and %d are needed: changes are refused. %s",
			h.Reachable, h.Voters, h.Quorum, lostQuorumAdvice))
	case h.Leader == "" && len(reports) == 1 && reports[0].DiskFault != "":
		h.Status = shoalapi.StatusNoQuorum // the reasons name the disk, and no election will help
	case h.Leader == "":
		h.Status = shoalapi.StatusNoQuorum
		h.Reasons = slices.Insert(h.Reasons, 0, "no manager is the leader for a majority: an election may be under way")
	}

	return h
}

// pendingPromotions returns a message for each promoted node that has not joined the Raft group.
func pendingPromotions(snap *store.Snapshot, servers []consensus.Server) (out []string) {
	for n := range store.List[*cluster.Node](snap) {
		inRaft := func(s consensus.Server) bool { return s.ID == n.ID }
		if n.Spec.Role == swarm.NodeRoleManager && !slices.ContainsFunc(servers, inRaft) {
			out = append(out, fmt.Sprintf(
				"node %s was promoted but is not a manager yet: \"shoal --node %s info\" shows why",
				n.Description.Hostname, n.Description.Hostname))
		}
	}

	return out
}

// planningProblems returns a message for a stalled planner, and for each service that is over the task limit.
func planningProblems(snap *store.Snapshot, reports []*healthReport) (out []string) {
	for _, r := range reports {
		if r != nil && r.Stall != "" {
			out = append(out, r.Stall)
		}
	}

	nodes := store.List[*cluster.Node](snap)
	for s := range store.List[*cluster.Service](snap) {
		if err := cluster.CheckTaskLimit(snap.Swarm(), nodes, &s.Spec, s.ConcurrentTasks()); err != nil {
			out = append(out, err.Error())
		}
	}

	return out
}

// tunnelProblems returns a message for each broken tunnel, up to maxTunnelProblems.
func tunnelProblems(snap *store.Snapshot) (out []string) {
	for n := range store.List[*cluster.Node](snap) {
		if fault := n.BrokenTunnel.Fault; fault != "" {
			out = append(out, "a tunnel is broken: "+fault)
		}
	}

	slices.Sort(out)
	out = slices.Compact(out)
	return out[:min(len(out), maxTunnelProblems)]
}

// renewalOverdue reports whether a certificate is past 90% of its lifetime. Renewal starts between 50% and 80%.
func renewalOverdue(r *healthReport, now time.Time) bool {
	return now.After(r.NotBefore.Add(r.NotAfter.Sub(r.NotBefore) / 10 * 9))
}

// managerProblems returns a message for each problem of one manager.
func managerProblems(m *shoalapi.ManagerHealth) []string {
	name := cmp.Or(m.Hostname, m.ID)

	if !m.Reachable {
		return []string{fmt.Sprintf("manager %s at %s cannot be reached", name, m.Addr)}
	}

	var out []string
	addIf := func(bad bool, format string, args ...any) {
		if bad {
			out = append(out, fmt.Sprintf("manager %s "+format, append([]any{name}, args...)...))
		}
	}

	diskLow := m.DiskTotal > 0 && float64(m.DiskFree) < minDiskFree*float64(m.DiskTotal)
	offset := m.ClockOffset

	addIf(!m.Voter, "has no vote yet: it is catching up")
	addIf(m.Lag > maxLag, "lacks %d entries of the log", m.Lag)
	addIf(m.CertificateLate, "has not renewed its certificate, which expires at %s",
		m.CertificateNotAfter.UTC().Format(time.RFC3339))
	addIf(diskLow, "has %.0f %% of its disk free", 100*float64(m.DiskFree)/float64(max(m.DiskTotal, 1)))
	addIf(offset.Abs() > maxClockOffset, "has a clock that is %s off this one's", offset.Round(time.Second))
	return out
}
