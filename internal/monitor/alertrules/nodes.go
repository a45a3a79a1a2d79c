package alertrules

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/timespec"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	maxDiskShare   = 0.85
	maxMemoryShare = 0.95
	// expiryWarning is how long before its end a certificate that was not renewed becomes a problem.
	expiryWarning = 7 * 24 * time.Hour
	expiryLayout  = "2006-01-02 15:04 MST"
	// clockJumpWarning is how long a jump of the leader's clock stays a problem.
	clockJumpWarning = time.Hour
	// shownTunnels is how many tunnels an alert names.
	shownTunnels = 3
)

func nodeDown(w *World, n *cluster.Node) Verdict {
	switch {
	case n.Status.State != swarm.NodeStateDown && !n.IsStopped():
		return fine("is up again")
	case n.Spec.Availability == swarm.NodeAvailabilityDrain:
		return fine("is drained")
	case n.IsTooOld():
		return problem("runs a version that is too old for this swarm").because(cluster.TooOldAdvice)
	case w.signals.ExpiredWorkers[n.ID].IsValid():
		return describeExpiredWorker(n, w.signals.ExpiredWorkers[n.ID])
	case n.IsStopped():
		return problem("has a stopped daemon").because("start it within two minutes, or its tasks are replaced")
	}
	return problem("is down").because("it sends no heartbeats: bring it back, or drain or remove it")
}

func nodeClone(_ *World, n *cluster.Node) Verdict {
	if !n.Boot.Clone.IsValid() {
		return fine("has no clone any more")
	}
	return problem("at %s has a clone at %s", n.Status.Addr, n.Boot.Clone).
		because("the clone is refused: run 'shoal swarm leave' there, and join again")
}

// brokenTunnels has one subject for all tunnels, since one node's firewall breaks a tunnel to every other node.
func brokenTunnels(w *World) iter.Seq2[cluster.AlertSubject, Verdict] {
	isWatched := func(n *cluster.Node) bool { return n != nil && !cluster.AlertsOff(n.Spec.Labels) }
	faults := map[string]string{} // by pair of nodes
	for _, n := range w.nodes {
		if isWatched(n) && isWatched(w.nodes[n.BrokenTunnel.Peer]) {
			faults[status.DescribeBrokenTunnel(w.snap, n)] = n.BrokenTunnel.Fault
		}
	}

	verdict := fine("has no broken tunnel any more")
	if pairs := slices.Sorted(maps.Keys(faults)); len(pairs) > 0 {
		verdict = problem("loses traffic %s", text.ListSome(pairs, shownTunnels)).because(faults[pairs[0]])
	}

	return func(yield func(cluster.AlertSubject, Verdict) bool) {
		yield(cluster.AlertSubject{Kind: cluster.KindSwarm, ID: "network", Name: "network"}, verdict)
	}
}

func managerUnreachable(w *World, n *cluster.Node) Verdict {
	voters := w.signals.Voters
	reachable, isVoter := voters[n.ID]
	switch {
	case voters == nil:
		return unknown()
	case !isVoter:
		return fine("is no longer a manager")
	case reachable:
		return fine("can be reached as a manager again")
	}

	left, quorum := 0, len(voters)/2+1
	for _, reachable := range voters {
		if reachable {
			left++
		}
	}

	v := problem("is a manager and cannot be reached")
	v.Critical = left <= quorum
	return v.because(fmt.Sprintf("%d of %d managers are left, and the swarm needs %d", left, len(voters), quorum))
}

// limits returns what the node has reported, or nil.
func (w *World) limits(n *cluster.Node) *usage.Limits {
	if report := w.signals.Reports[n.ID]; report != nil {
		return report.Limits
	}
	return nil
}

func nodeDisk(w *World, n *cluster.Node) Verdict {
	limits := w.limits(n)
	lacksInodes := limits != nil && limits.Inodes > maxDiskShare && limits.Inodes > limits.Disk
	hint := func() string {
		if lacksInodes {
			return usage.DiskNoInodes.Advise()
		}
		return fmt.Sprintf("see 'shoal --node %s system df'", nodeName(n))
	}

	switch {
	case limits != nil && limits.DiskFault != "":
		v := problem("%s", limits.DiskFault.Describe()).because(limits.DiskFault.Advise())
		v.Critical, v.Urgent, v.Cause = true, true, string(limits.DiskFault)
		return v
	case n.DiskFull > 0:
		v := problem("has a full disk and takes no new tasks").because(hint())
		v.Critical = true
		// The node's next report tells whether bytes or inodes are short.
		v.Urgent, v.Wait = limits != nil, 2*usage.Interval
		return v
	case limits == nil:
		return unknown()
	case lacksInodes:
		return problem("has used %.0f %% of its disk's inodes", 100*limits.Inodes).because(hint())
	case limits.Disk > maxDiskShare:
		return problem("has used %.0f %% of its disk", 100*limits.Disk).because(hint())
	}
	return fine("has a writable disk with room again")
}

func nodeMemory(w *World, n *cluster.Node) Verdict {
	limits := w.limits(n)
	switch {
	case limits == nil:
		return unknown()
	case limits.Memory > maxMemoryShare:
		return problem("has used %.0f %% of its memory", 100*limits.Memory).
			because("see 'shoal top --since 1h --sort memory'")
	}
	return fine("has memory available again")
}

func nodeClock(w *World, n *cluster.Node) Verdict {
	offset := w.signals.ClockOffsets[n.ID]
	switch {
	case !w.isUp(n.ID):
		return unknown()
	case offset == 0:
		return fine("has the right time again")
	}
	return problem("has a clock that is %s off", offset.Abs().Round(time.Second)).because("set all clocks by NTP")
}

// clockJumped watches the leader's clock, which no other may be there to compare with.
func clockJumped(w *World) iter.Seq2[cluster.AlertSubject, Verdict] {
	jump := w.signals.ClockJump
	by := timespec.Approximate(jump.By.Abs())

	var verdict Verdict
	switch {
	case w.now.Sub(jump.At).Abs() > clockJumpWarning:
		verdict = fine("has not jumped for an hour")
	case jump.By > 0:
		verdict = problem("jumped ahead by %s", by).because("if the date is wrong, set the leader's clock by NTP")
	default:
		verdict = problem("was set back by %s", by).
			because("check the leader's clock, and what was scheduled meanwhile")
	}

	return func(yield func(cluster.AlertSubject, Verdict) bool) {
		yield(cluster.AlertSubject{Kind: cluster.KindSwarm, ID: "clock", Name: "clock"}, verdict)
	}
}

func nodeCertificate(w *World, n *cluster.Node) Verdict {
	limits := w.limits(n)
	if limits == nil {
		return unknown()
	}

	// A short-lived certificate always expires soon. Nodes renew before 80 % of its lifetime.
	margin := min(expiryWarning, limits.NotAfter.Sub(limits.NotBefore)/10)
	if limits.NotAfter.Sub(w.now) > margin {
		return fine("has renewed its certificate")
	}

	return problem("has a certificate only until %s", limits.NotAfter.UTC().Format(expiryLayout)).
		because("its renewal is overdue: see the node's log")
}
