package manager

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/alertrules"
	"shoal.dev/shoal/internal/monitor/doctor"
	"shoal.dev/shoal/internal/monitor/notify"
)

// inspectDisk returns the state of the manager's disk. It also has a fault if only the log's writes show one.
func (m *Manager) inspectDisk() (disk doctor.Disk) {
	if m.cfg.InspectDisk != nil {
		disk = m.cfg.InspectDisk()
	}

	disk.Fault = cmp.Or(classifyWriteFailure(m.raft.WriteFailure()), disk.Fault)
	return disk
}

func classifyWriteFailure(err error) usage.DiskFault {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		return usage.DiskNoSpace
	case errors.Is(err, unix.EROFS):
		return usage.DiskReadOnly
	}
	return usage.DiskFailing
}

// findBlockingFault returns the fault that keeps this manager from writing its log, unless another manager leads.
func (m *Manager) findBlockingFault() usage.DiskFault {
	if leader, _, ok := m.raft.Leader(); ok && leader != m.cfg.NodeID {
		return ""
	}
	return classifyWriteFailure(m.raft.WriteFailure())
}

// DescribeStaleRead returns the warning for a response that was served without a leader.
func (m *Manager) DescribeStaleRead() string {
	const warning = "the swarm has no leader: served from this manager's replica, which may be stale"
	if fault := m.findBlockingFault(); fault != "" {
		return warning + ". This manager " + fault.Describe()
	}
	return warning
}

// checkSoleDisk returns an error if this is the only manager, and cannot write its log.
func (m *Manager) checkSoleDisk() error {
	fault := m.findBlockingFault()
	if fault == "" {
		return nil
	}
	if servers, _ := m.raft.Servers(); len(servers) != 1 {
		return nil
	}

	return errdefs.ErrUnavailable.WithMessage(
		fmt.Sprintf("changes are refused, because the only manager %s: %s", fault.Describe(), fault.Advise()))
}

// reportBlockingFault alerts the receivers while the disk keeps this manager from recording an alert.
func (m *Manager) reportBlockingFault(ctx context.Context) {
	fault := m.findBlockingFault()
	if fault == "" || m.successor.Load() != nil {
		return
	}

	why := "it refuses changes, and services that write files may be down: " + fault.Advise()
	if a, ok := newDiskAlert(m.store, m.cfg.NodeID, fault, why); ok {
		isOver := func() bool { return m.raft.WriteFailure() == nil }
		m.reportOutage(ctx, a, a.Subject.Name+" accepts changes again", isOver)
	}
}

// ReportFailedStart alerts the receivers, until ctx is done, of a manager that its disk keeps from starting. It writes
// only below scratch.
func ReportFailedStart(ctx context.Context, cfg Config, scratch string, fault usage.DiskFault, why string) error {
	records, err := consensus.PeekRecords(ctx, cfg.raftConfig(), scratch)
	if err != nil {
		return err
	}

	if a, ok := newDiskAlert(records, cfg.NodeID, fault, why); ok {
		sender := &notify.Sender{Store: records, Dial: cfg.Dial, Log: cfg.Log}
		sender.ReportOutage(ctx, a, "", func() bool { return false })
	}
	return nil
}

// newDiskAlert returns the alert for a node's fault, or false if the swarm's settings suppress it.
func newDiskAlert(records *store.Store, nodeID string, fault usage.DiskFault, why string) (cluster.AlertInfo, bool) {
	snap := records.Snapshot()
	rule, _ := alertrules.Find(snap, alertrules.DiskRule)
	self, isKnown := store.Get[*cluster.Node](snap, nodeID)
	if !isKnown || rule.Spec.Off || cluster.AlertsOff(self.Spec.Labels) || snap.Swarm().IsSealed() {
		return cluster.AlertInfo{}, false
	}

	name, now := cluster.AlertText(nodeSubject(self).Name), records.Now()
	return cluster.AlertInfo{
		ID:      cluster.NewID(),
		Rule:    rule.Spec.Name,
		Subject: cluster.AlertSubject{Kind: cluster.KindNode, ID: self.ID, Name: name},
		Level:   cluster.AlertCritical,
		What:    name + " " + fault.Describe(),
		Why:     why,
		Since:   now,
		FiredAt: now,
	}, true
}

// describeDisk returns what is wrong with a manager's disk beyond its free bytes, or "".
func (r *healthReport) describeDisk() string {
	switch {
	case r == nil:
	case r.DiskFault != "":
		return r.DiskFault.Describe() + ": " + r.DiskFault.Advise()
	case 100-r.UsedInodes < 100*minDiskFree:
		return fmt.Sprintf("has %d %% of its disk's inodes free", 100-r.UsedInodes)
	}
	return ""
}
