package placement

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// filterData names the rule for volumes in an explanation. Unlike the other filters, it depends on a task's slot.
const filterData = "data"

// homesFor returns the map of the volumes' homes, or nil if the task does not follow data. Plans without such tasks
// never load it.
func (set *nodeSet) homesFor(t *cluster.Task) *homes.Map {
	if !homes.NeedsVerdict(set.snap, t) {
		return nil
	}

	if set.homes == nil {
		set.homes = homes.Load(set.snap)
	}
	return set.homes
}

// resolveData returns what the task's volumes and companions mean for its placement.
func (set *nodeSet) resolveData(t *cluster.Task) (verdict homes.Verdict) {
	if m := set.homesFor(t); m != nil {
		verdict = m.Resolve(t)
	}
	if meeting := set.meetingFor(t); meeting != nil && homes.FindUnadopted(set.snap, t) == nil {
		meeting.Narrow(&verdict)
	}
	return verdict
}

// meetingFor returns where the task's companions are, with the plan's own placements, or nil if it has none.
func (set *nodeSet) meetingFor(t *cluster.Task) *homes.Meeting {
	meeting, isKnown := set.meetings[t.ServiceID]
	if isKnown {
		return meeting
	}

	if svc, ok := store.Get[*cluster.Service](set.snap, t.ServiceID); ok {
		meeting = homes.FindMeeting(set.snap, svc)
	}
	set.meetings[t.ServiceID] = meeting

	if meeting != nil {
		for _, s := range meeting.Services {
			set.meetings[cmp.Or(s.ID, t.ServiceID)] = meeting
		}
	}
	return meeting
}

// preferNeighbors narrows the candidates for a task with new volumes to those from which these need not move once the
// rest of its stack starts.
func (pl *placer) preferNeighbors(t *cluster.Task, allowed []*candidate) []*candidate {
	m := pl.nodes.homesFor(t)
	if m == nil {
		return allowed
	}

	services, home := m.FindNeighbors(t)
	if len(services) < 2 {
		return allowed
	}

	preferred := slices.DeleteFunc(slices.Clone(allowed), func(cand *candidate) bool {
		return home != "" && cand.ID != home || pl.failingFilter(cand) != noFilter ||
			slices.ContainsFunc(services, func(s *cluster.Service) bool { return !homes.Suits(cand.Node, s) })
	})
	if len(preferred) == 0 {
		return allowed
	}
	return preferred
}

// candidatesForData returns the nodes that the verdict allows.
func (pl *placer) candidatesForData(data homes.Verdict) []*candidate {
	if data.Wait != "" {
		return nil
	}

	allowed := pl.candidates
	if len(data.Volumes) > 0 {
		home := pl.candidateOn(data.Volumes[0].Home)
		if !data.Shared || len(home) > 0 && pl.failingFilter(home[0]) == noFilter {
			allowed = home
		}
	}

	if len(data.Avoid) == 0 {
		return allowed
	}

	isAvoided := func(cand *candidate) bool { return slices.Contains(data.Avoid, cand.ID) }
	return slices.DeleteFunc(slices.Clone(allowed), isAvoided)
}

// preferLastNode narrows the candidates to the node of the slot's last task, if that may have left data of which no
// record knows: in an anonymous volume, or in a slot volume that no spec names. A replica that falls asleep stays too,
// since that node has its image. The task does not wait for that node.
func (pl *placer) preferLastNode(t *cluster.Task, allowed []*candidate) []*candidate {
	adopts := cluster.IsComposeMode(t.Labels) && len(cluster.SlotVolumePaths(t.ServiceName, &t.Spec)) > 0
	svc, exists := store.Get[*cluster.Service](pl.nodes.snap, t.ServiceID)

	// A spec of 0.3 names no image's VOLUME, and does not tie its task to the node of a host folder.
	hadEarlierRules := exists && svc.PreviousSpec != nil && cluster.HasEarlierRules(svc.PreviousSpec.Labels)
	mayHaveData := adopts || (t.KeepsData && (hadEarlierRules || cluster.HasEarlierRules(t.Labels)))
	isAsleep := exists && intent.OfSleep(svc).IsAboutSleep()
	if t.IsSide() || (!mayHaveData && !isAsleep) {
		return allowed
	}

	last := &cluster.Task{}
	for other := range pl.nodes.snap.TasksInSlot(t.ServiceID, t.Slot) {
		if homes.HasRun(other) && other.CreatedAt.After(last.CreatedAt) {
			last = other
		}
	}

	only := onlyNode(allowed, last.NodeID)
	switch {
	case len(only) == 0, last.Moving, !adopts && pl.counts.failures[last.NodeID] >= maxFailures:
	case pl.failingFilter(only[0]) == noFilter:
		return only
	case only[0].blocked == noFilter && last.OccupiesNode() && !last.WantsToRun(): // it is about to make room
		return only
	}
	return allowed
}

// dataMessage returns why the task waits if its data is the reason, and "" otherwise.
func (pl *placer) dataMessage(t *cluster.Task) string {
	data := pl.nodes.resolveData(t)
	if data.Wait == "" && data.Company != "" {
		for _, cand := range pl.candidatesForData(data) {
			if f := pl.failingFilter(cand); f != noFilter {
				return fmt.Sprintf("%s (%s)", data.Company, pl.rejectionDetail(cand, f))
			}
		}
		return data.Company + ", and no available node suits them all"
	}
	if data.Wait != "" || len(data.Volumes) == 0 || data.Shared {
		return data.Wait
	}

	v := data.Volumes[0]
	where := homes.Whereabouts(pl.nodes.snap, v)
	home := pl.candidateOn(v.Home)
	if len(home) == 0 {
		return fmt.Sprintf("%s, but %s", where, unavailableReason(pl.nodes.findNode(v.Home).Node))
	}

	f := pl.failingFilter(home[0])
	if f == noFilter {
		return where + ", which is completing a move"
	}

	return fmt.Sprintf("%s (%s). Make room there, or: shoal volume move %s NODE",
		where, pl.rejectionDetail(home[0], f), homes.Ref(pl.nodes.snap, v))
}

// dataRefusal returns why the verdict rules out a node that passes the other filters.
func (pl *placer) dataRefusal(data homes.Verdict, cand *candidate) string {
	for _, v := range data.Volumes {
		if v.Home != cand.ID {
			return homes.Whereabouts(pl.nodes.snap, v)
		}
	}
	return cmp.Or(data.Company, "one of its volumes is being moved")
}

// NodesFor returns the nodes, best first, that have room for all the tasks at once, wherever their data is now.
func NodesFor(snap *store.Snapshot, tasks []*cluster.Task, now time.Time) []*cluster.Node {
	set := newNodeSet(snap)
	fitting := map[string]int{} // number of tasks, by node ID
	keys := map[string][]int64{}
	for _, t := range tasks {
		pl := set.newPlacer(t, now)
		for _, cand := range pl.candidates {
			if keys[cand.ID] == nil {
				keys[cand.ID] = pl.sortKey(cand)
			}
		}

		for _, cand := range pl.candidates {
			if pl.failingFilter(cand) == noFilter {
				pl.reserveOn(cand, t)
				fitting[cand.ID]++
			}
		}
	}

	var nodes []*cluster.Node
	for _, info := range set.nodes {
		if fitting[info.ID] == len(tasks) {
			nodes = append(nodes, info.Node)
		}
	}

	slices.SortFunc(nodes, func(a, b *cluster.Node) int {
		return cmp.Or(slices.Compare(keys[a.ID], keys[b.ID]), cmp.Compare(a.ID, b.ID))
	})
	return nodes
}

// TryPlacing finds a node for each task in turn, wherever its data is now. It returns, for each, why none is left, or
// "" if it has found one.
func TryPlacing(snap *store.Snapshot, tasks []*cluster.Task, now time.Time) (refusals []string) {
	set := newNodeSet(snap)
	for _, t := range tasks {
		pl := set.newPlacer(t, now)
		failed := pl.excluded
		var best *candidate
		for _, cand := range pl.candidates {
			if f := pl.failingFilter(cand); f != noFilter {
				failed[f]++
			} else if best == nil || slices.Compare(pl.sortKey(cand), pl.sortKey(best)) < 0 {
				best = cand
			}
		}

		if best == nil {
			refusals = append(refusals, noSuitableNodeMessage(failed))
			continue
		}
		pl.reserveOn(best, t)
		refusals = append(refusals, "")
	}
	return refusals
}

// explainedSlot returns the slot that an explanation is about: the first whose task waits, or else the first.
func explainedSlot(snap *store.Snapshot, svc *cluster.Service) int {
	first := -1
	for t := range snap.TasksByService(svc.ID) {
		if isPending(t) {
			return t.Slot
		}
		if first < 0 && t.WantsToRun() {
			first = t.Slot
		}
	}

	if first < 0 {
		return 1
	}
	return first
}

// dataPolicyChanged reports whether an event changes [cluster.LabelData] on the swarm, or the spec of a service with
// volumes or companions. Neither needs to replace a waiting task.
func dataPolicyChanged(e store.Event) bool {
	if old, ok := e.Old.(*cluster.Service); ok {
		return homes.HasVolumes(&old.Spec.TaskTemplate) || old.Spec.Labels[cluster.LabelTogether] != ""
	}

	old, _ := e.Old.(*cluster.Swarm)
	s, _ := e.New.(*cluster.Swarm)
	return old != nil && s != nil && old.Spec.Labels[cluster.LabelData] != s.Spec.Labels[cluster.LabelData]
}
