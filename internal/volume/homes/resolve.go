package homes

import (
	"cmp"
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/order"
)

// Verdict holds the limits that a task's data sets on its placement. The zero value allows any node.
type Verdict struct {
	// Volumes holds the data that the task must find. Unless it has to wait, they have one home.
	Volumes []*cluster.Volume
	// Shared means that other slots of the service run with that data, so the task may go elsewhere if it does not fit.
	Shared bool
	// Wait is why the task may go to no node now.
	Wait string
	// Leaving holds the task's volumes on a home that is ruled out, even if the task goes on without them.
	Leaving []*cluster.Volume
	// Avoid lists the nodes on which a move is changing what lies under one of the task's volume names.
	Avoid []string
	// Company, if set, says that Avoid also has the nodes that the task's companions rule out.
	Company string
}

// Resolve returns the verdict for an unplaced task for which [NeedsVerdict] is true.
func (m *Map) Resolve(t *cluster.Task) Verdict {
	m.placeNewAnchors(t)

	var verdict Verdict
	var unbound []string
	for _, name := range Names(t) {
		verdict.Avoid = append(verdict.Avoid, m.nodesInTransit(name, nil)...)
		if m.boundVolume(slotOf(t), name) == nil {
			unbound = append(unbound, name) // decided last, to prefer the node of the slot's own volumes
			continue
		}

		m.chooseVolume(t, name, &verdict)
	}

	// A name with one home settles the node, and one with many may have a volume there.
	slices.SortStableFunc(unbound, func(a, b string) int { return len(m.byName[a]) - len(m.byName[b]) })
	for _, name := range unbound {
		m.chooseVolume(t, name, &verdict)
		verdict.Wait = cmp.Or(verdict.Wait, m.describeChoice(t, name))
	}

	own := len(verdict.Volumes)
	if v := m.findFormerAnchor(t, verdict.Volumes); v != nil {
		verdict.Volumes = append(verdict.Volumes, v)
	}

	verdict.Volumes = m.addSharedAnchors(t, verdict.Volumes)
	for _, anchor := range verdict.Volumes[own:] {
		if mustLeave(m.snap, m.serviceOf(t), anchor.Home) {
			verdict.Leaving = append(verdict.Leaving, anchor)
		}
	}

	verdict.Shared = len(verdict.Volumes) > 0 && !t.IsSide() && !m.SharesFiles(m.serviceOf(t))
	for _, v := range verdict.Volumes {
		verdict.Shared = verdict.Shared && m.hasLiveSibling(t, v)
		verdict.Wait = cmp.Or(verdict.Wait, m.waitReason(t, v))
	}

	if a, b := verdict.Apart(); verdict.Wait == "" && a != nil {
		verdict.Wait = fmt.Sprintf("its data is on two nodes, %s on %s and %s on %s: see shoal volume move",
			a.Name, Hostname(m.snap, a.Home), b.Name, Hostname(m.snap, b.Home))
	}

	return verdict
}

// Apart returns two of the volumes that have different homes, or nils.
func (v Verdict) Apart() (a, b *cluster.Volume) {
	for _, other := range v.Volumes {
		if other.Home != v.Volumes[0].Home {
			return v.Volumes[0], other
		}
	}
	return nil, nil
}

// chooseVolume adds the task's volume of that name to the verdict, unless the task may start with an empty one. It
// passes over data that is out of reach only while another slot runs with data of its own to fill it from.
func (m *Map) chooseVolume(t *cluster.Task, name string, verdict *Verdict) {
	near := ""
	if len(verdict.Volumes) > 0 {
		near = verdict.Volumes[0].Home
	}

	for _, v := range m.candidates(t, name, near) {
		leaves := mustLeave(m.snap, m.serviceOf(t), v.Home) && !IsLost(m.snap, v)
		if leaves {
			verdict.Leaving = append(verdict.Leaving, v)
		}

		outOfReach := IsLost(m.snap, v) || leaves && v.Stuck != ""
		if !outOfReach || IsProtected(v) || !m.siblingRunsElsewhere(t, v) {
			verdict.Volumes = append(verdict.Volumes, v)
			return
		}
	}
}

// candidates returns the volumes of that name that the task may take, best first: its slot's own, then any that no
// other slot needs, then the one that all slots share. None means that it starts with an empty one. near is the home of
// its other volumes, or "".
func (m *Map) candidates(t *cluster.Task, name, near string) []*cluster.Volume {
	own := m.boundVolume(slotOf(t), name)
	if own != nil && leavesBehind(m.snap, m.serviceOf(t), own) {
		return nil // it gets what its new node has, and not a leftover from a third
	}

	free, taken := m.otherVolumes(t, name, own)
	slices.SortStableFunc(free, func(a, b *cluster.Volume) int {
		return cmp.Or(order.TrueFirst(a.Home == near, b.Home == near), b.UsedAt.Compare(a.UsedAt))
	})

	if own != nil && HoldsData(own) && !m.wouldReplaceRemoved(t, own) && !m.shouldStopSharing(t, own, free) {
		return slices.Insert(free, 0, own)
	}
	if len(free) > 0 {
		return free
	}
	if shared := m.findSharedVolume(t, name, taken); shared != nil {
		return []*cluster.Volume{shared}
	}

	// All data is that of other slots. If none of it is in reach, the task waits with them: an empty replica must not
	// become the only one that runs.
	if slices.ContainsFunc(taken, func(v *cluster.Volume) bool { return m.isInReach(t, v) }) {
		return nil
	}
	return taken
}

// otherVolumes returns the service's volumes of that name that hold data, but for own. Those that another of its slots
// needs are taken, and the rest are free.
func (m *Map) otherVolumes(t *cluster.Task, name string, own *cluster.Volume) (free, taken []*cluster.Volume) {
	svc := m.serviceOf(t)
	for _, v := range m.byName[name] {
		if v == own || !HoldsData(v) || !m.belongsTo(v, svc) || m.wouldReplaceRemoved(t, v) ||
			leavesBehind(m.snap, svc, v) {
			continue
		}

		if hasSibling(v, t, func(s slot) bool { return m.wanted[s] }) {
			taken = append(taken, v)
		} else {
			free = append(free, v)
		}
	}

	return free, taken
}

// shouldStopSharing reports whether the task gives up its own volume, with which another slot runs too, for the first
// free one. That is how a slot that doubled up with another while its node was down returns to the data that it left.
// A task with several volumes stays, since they belong together.
func (m *Map) shouldStopSharing(t *cluster.Task, own *cluster.Volume, free []*cluster.Volume) bool {
	return !t.IsSide() && len(Names(t)) == 1 && m.hasLiveSibling(t, own) && len(free) > 0 && m.isInReach(t, free[0])
}

// isInReach reports whether the task could go to the volume's home now.
func (m *Map) isInReach(t *cluster.Task, v *cluster.Volume) bool { return m.waitReason(t, v) == "" }

// belongsTo reports whether the volume holds the service's data. Two services of a stack whose constraints keep them
// apart cannot have meant to share.
func (m *Map) belongsTo(v *cluster.Volume, svc *cluster.Service) bool {
	if slices.ContainsFunc(v.Users, func(u cluster.VolumeUser) bool { return u.Service == svc.Spec.Name }) {
		return true
	}
	if isForeign(v, svc) {
		return borrows(m.snap, m.byName[v.Name], v, svc)
	}
	if _, member := store.Get[*cluster.Node](m.snap, v.Home); !member {
		return true // it may have been the only node that suited both
	}

	return !slices.ContainsFunc(Uses(m.snap, v), func(t *cluster.Task) bool { return !m.canMeet(svc, m.serviceOf(t)) })
}

// canMeet reports whether some node suits both services.
func (m *Map) canMeet(a, b *cluster.Service) bool {
	for n := range store.List[*cluster.Node](m.snap) {
		if Suits(n, a) && Suits(n, b) {
			return true
		}
	}
	return false
}

// hasSibling reports whether another slot of the task's service is bound to the volume and matches.
func hasSibling(v *cluster.Volume, t *cluster.Task, match func(slot) bool) bool {
	return slices.ContainsFunc(v.Users, func(u cluster.VolumeUser) bool {
		return u.Service == t.ServiceName && u.Slot != t.DataSlot() && match(slotOfUser(u))
	})
}

func (m *Map) hasLiveSibling(t *cluster.Task, v *cluster.Volume) bool {
	return hasSibling(v, t, func(s slot) bool { return m.placed[s] == v.Home })
}

// siblingRunsElsewhere reports whether another slot of the service runs with another volume of the same name.
func (m *Map) siblingRunsElsewhere(t *cluster.Task, v *cluster.Volume) bool {
	return slices.ContainsFunc(m.byName[v.Name], func(other *cluster.Volume) bool {
		return other != v && hasSibling(other, t, func(s slot) bool { return m.running[s] })
	})
}

// nodesInTransit returns the nodes that are receiving or giving up a volume of that name, other than the volume except.
func (m *Map) nodesInTransit(name string, except *cluster.Volume) []string {
	var nodes []string
	for _, v := range m.byName[name] {
		if v == except {
			continue
		}

		if v.Moving != nil && v.Moving.To != v.Home {
			nodes = append(nodes, v.Moving.To)
		}
		if v.Closed() || v.HomeReport().Missing && IsProtected(v) {
			nodes = append(nodes, v.Home)
		}

		for _, f := range v.Former {
			if v.Reports[f.Node].Epoch <= f.Epoch {
				nodes = append(nodes, f.Node)
			}
		}
	}

	return nodes
}

// waitReason returns why the task cannot go to the volume's home, with the way out, or "".
func (m *Map) waitReason(t *cluster.Task, v *cluster.Volume) string {
	leaves := mustLeave(m.snap, m.serviceOf(t), v.Home)
	switch {
	case v.Closed(), v.Moving != nil && (leaves || IsLost(m.snap, v)):
		return fmt.Sprintf("its data (volume %s) is on its way to %s", v.Name, Hostname(m.snap, v.Moving.To))
	case IsLost(m.snap, v):
		return fmt.Sprintf("its data (volume %s) %s", v.Name, DescribeLoss(m.snap, v))
	case leaves && v.Stuck != "":
		return Whereabouts(m.snap, v) + " and cannot move: " + v.Stuck
	case leaves && v.LastMove != nil && v.LastMove.Err != "":
		return Whereabouts(m.snap, v) + " and failed to move: " + v.LastMove.Err
	case leaves:
		return Whereabouts(m.snap, v) + " and has to move first"
	}

	return ""
}

// Whereabouts says of a task where its volume is.
func Whereabouts(snap *store.Snapshot, v *cluster.Volume) string {
	return fmt.Sprintf("its data (volume %s) is on %s", v.Name, Hostname(snap, v.Home))
}

// DescribeLoss completes a sentence about a lost volume with what happened and the way out.
func DescribeLoss(snap *store.Snapshot, v *cluster.Volume) string {
	wayOut, home := describeWayOut(snap, v), Hostname(snap, v.Home)
	namesake := findNamesake(snap, home)
	rejoined := namesake != "" && !IsUp(snap, v.Home)
	if !rejoined && MayAdopt(snap, v) {
		wayOut += ". Or use files that you have restored: shoal volume adopt NODE " + v.Name
	}

	switch _, member := store.Get[*cluster.Node](snap, v.Home); {
	case rejoined && isAdopted(snap, namesake, v.Name):
		return fmt.Sprintf("was on an earlier node named %s. To go on with what was adopted there: "+
			"shoal volume forget %s", home, v.ID)
	case rejoined:
		return fmt.Sprintf("was on an earlier node named %s. If it is still there: shoal volume adopt %s %s, "+
			"then shoal volume forget %s. Or, if it is not, %s", home, namesake, v.Name, v.ID, wayOut)
	case !member:
		return fmt.Sprintf("was on %s, which has left the swarm. To %s", home, wayOut)
	case v.HomeReport().Missing && awaitsRestore(v):
		return fmt.Sprintf("has not been restored on %s. To %s", home, wayOut)
	case v.HomeReport().Vanished:
		return fmt.Sprintf("has vanished from %s. Mount its disk and restart Shoal there (shoal doctor says more), "+
			"or %s", home, wayOut)
	case v.HomeReport().Missing:
		return fmt.Sprintf("was removed from %s. To %s", home, wayOut)
	case v.Settings.RecoverAfter > 0 && IsLossPlanned(snap, v):
		return fmt.Sprintf("is on %s, which is down for a reboot or an upgrade, so it does not fail over. "+
			"Wait for the node, or %s", home, wayOut)
	}

	return fmt.Sprintf("is on %s, which is down. Wait for it, or %s", home, wayOut)
}

// isAdopted reports whether the node has confirmed an adopted volume of that name, which no task has taken yet.
func isAdopted(snap *store.Snapshot, nodeID, name string) bool {
	v, ok := snap.VolumeAt(nodeID, name)
	return ok && len(v.Owners) == 0 && v.HomeReport().Epoch != 0 && !v.HomeReport().Missing
}

// findNamesake returns the ID of a node that is up and has the hostname, or "". A machine is a new node after it has
// joined again or restored the swarm.
func findNamesake(snap *store.Snapshot, hostname string) string {
	for n := range store.List[*cluster.Node](snap) {
		if n.Description.Hostname == hostname && IsUp(snap, n.ID) {
			return n.ID
		}
	}
	return ""
}
