package homes

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

const listVolumes = "shoal volume ls --swarm"

// KeepsLowestSlots reports whether the service scales down from its highest slot, whatever state its tasks are in.
func KeepsLowestSlots(snap *store.Snapshot, svc *cluster.Service) bool {
	return svc.FollowsData(snap.Swarm()) && len(Names(NextTask(svc, 1))) > 0
}

// ScalingRisks returns what it means for the data that the service goes from a number of replicas to its own. The
// snapshot has the tasks from before the change.
func ScalingRisks(snap *store.Snapshot, svc *cluster.Service, from uint64) []Risk {
	to := svc.Replicas()
	if svc.Spec.Mode.Replicated == nil || to == from || to == 0 || !HasVolumes(&svc.Spec.TaskTemplate) {
		return nil
	}

	follows := KeepsLowestSlots(snap, svc)
	switch {
	case to > from && follows:
		m := Load(snap)
		return append(m.emptyStartRisks(svc), m.WriterRisks(svc)...)
	case to > from:
		return crowdingRisks(snap, svc)
	case follows:
		return Load(snap).leftBehindRisks(svc)
	}

	return nil
}

// StandingRisks returns what the service's update order and replicas do to its data as they are.
func (m *Map) StandingRisks(svc *cluster.Service) []Risk {
	risks := OrderRisks(m.snap, svc)
	if svc.Spec.Mode.Replicated == nil || svc.Replicas() == 0 || !HasVolumes(&svc.Spec.TaskTemplate) {
		return risks
	}

	risks = append(risks, m.WriterRisks(svc)...)
	if !KeepsLowestSlots(m.snap, svc) {
		return risks
	}

	return slices.Concat(risks, m.splitRisks(svc), m.leftBehindRisks(svc))
}

// slotNumbers returns the slots that the service has once it has been scaled, sorted: its lowest, and then new ones.
func slotNumbers(snap *store.Snapshot, svc *cluster.Service) (kept, added []int) {
	exists := map[int]bool{}
	for t := range snap.TasksByService(svc.ID) {
		if t.DesiredState != swarm.TaskStateRemove {
			exists[t.Slot] = true
		}
	}

	replicas := int(svc.Replicas())
	kept = slices.Sorted(maps.Keys(exists))
	kept = kept[:min(len(kept), replicas)]
	for n := 1; len(kept)+len(added) < replicas; n++ {
		if !exists[n] {
			added = append(added, n)
		}
	}

	return kept, added
}

// commonNames returns those of a slot's volume names that do not depend on its number.
func commonNames(svc *cluster.Service, names []string) []string {
	others := Names(NextTask(svc, 2))
	return slices.DeleteFunc(names, func(name string) bool { return !slices.Contains(others, name) })
}

// countNodes returns the number of nodes that may take a task of the service.
func countNodes(snap *store.Snapshot, svc *cluster.Service) (count int) {
	for n := range store.List[*cluster.Node](snap) {
		if IsUp(snap, n.ID) && n.Spec.Availability != swarm.NodeAvailabilityDrain && Suits(n, svc) {
			count++
		}
	}
	return count
}

// WriterRisks reports replicas that write to one volume at once.
func (m *Map) WriterRisks(svc *cluster.Service) []Risk {
	if m.SharesFiles(svc) {
		return sharedWriterRisks(svc)
	}
	return crowdingRisks(m.snap, svc)
}

// crowdingRisks reports replicas that have to share a node, and with it a volume.
func crowdingRisks(snap *store.Snapshot, svc *cluster.Service) []Risk {
	p := svc.Spec.TaskTemplate.Placement
	if svc.Replicas() < 2 || cluster.AllowsOverlap(&svc.Spec) || p != nil && p.MaxReplicas == 1 {
		return nil
	}

	names := commonNames(svc, writtenNames(NextTask(svc, 1)))
	nodes := countNodes(snap, svc)
	if len(names) == 0 || nodes == 0 || svc.Replicas() <= uint64(nodes) {
		return nil
	}

	return []Risk{{
		Text: fmt.Sprintf("%s has %d replicas for %s, so several write to %s at once, "+
			"which suits uploads but destroys a database",
			svc.Spec.Name, svc.Replicas(), text.Count(nodes, "node"), NameVolumes(names)),
		Remedy:  "put {{.Task.Slot}} into a volume's name, or accept it with " + allowOverlap,
		Command: "shoal service ps " + svc.Spec.Name,
	}}
}

// emptyStartRisks reports the new slots that find no data, unless the service has none to miss.
func (m *Map) emptyStartRisks(svc *cluster.Service) []Risk {
	if m.snap.PreviewOf(svc) != nil {
		return nil // it has one replica, and its deploy names the volumes that start empty
	}

	names := Names(NextTask(svc, 1))
	if !slices.ContainsFunc(names, func(name string) bool { return m.countHomes(svc, name) > 0 }) {
		return nil
	}

	kept, added := slotNumbers(m.snap, svc)
	common := commonNames(svc, names)
	empty := 0
	for _, number := range added {
		isNew := func(name string) bool { return !slices.Contains(common, name) && m.countHomes(svc, name) == 0 }
		if slices.ContainsFunc(Names(NextTask(svc, number)), isNew) {
			empty++
		}
	}

	// Under a common name, there is one volume for each node that gets a task.
	nodes := min(len(kept)+len(added), countNodes(m.snap, svc))
	if m.SharesFiles(svc) {
		nodes = 1
	}
	for _, name := range common {
		empty = max(empty, min(len(added), nodes-m.countHomes(svc, name)))
	}
	if empty == 0 {
		return nil
	}

	verb := "start"
	if empty == 1 {
		verb = "starts"
	}

	return []Risk{{
		Text:    fmt.Sprintf("%s: %s %s with an empty volume", svc.Spec.Name, text.Count(empty, "task"), verb),
		Remedy:  "replicas do not see each other's files, unless these are on shared storage such as NFS",
		Command: listVolumes,
	}}
}

// countHomes returns the number of nodes that have data of the service under that name.
func (m *Map) countHomes(svc *cluster.Service, name string) (count int) {
	for _, v := range m.byName[name] {
		if HoldsData(v) && m.belongsTo(v, svc) {
			count++
		}
	}
	return count
}

// splitRisks reports replicas that write to different volumes of one name, unless the user has chosen a policy.
func (m *Map) splitRisks(svc *cluster.Service) (risks []Risk) {
	if svc.Spec.Labels[cluster.LabelData] != "" {
		return nil
	}

	kept, _ := slotNumbers(m.snap, svc)
	for _, name := range commonNames(svc, writtenNames(NextTask(svc, 1))) {
		hosts := map[string]bool{}
		for _, number := range kept {
			if v := m.boundVolume(slot{svc.Spec.Name, number}, name); v != nil && HoldsData(v) {
				hosts[Hostname(m.snap, v.Home)] = true
			}
		}

		if other := m.findSplitOff(svc, name); other != nil && len(hosts) > 0 {
			risks = append(risks, Risk{
				Text: fmt.Sprintf("%s does not share volume %s with the stack that uses that name on %s",
					svc.Spec.Name, name, Hostname(m.snap, other.Home)),
				Remedy: fmt.Sprintf("merge the files and forget one volume, or accept it with label %s=%s",
					cluster.LabelData, cluster.DataFollow),
				Command: listVolumes,
			})
		}

		if len(hosts) > 1 {
			risks = append(risks, Risk{
				Text: fmt.Sprintf("the replicas of %s have different data in volume %s on %s",
					svc.Spec.Name, name, strings.Join(slices.Sorted(maps.Keys(hosts)), ", ")),
				Remedy: fmt.Sprintf("use one replica or shared storage, or accept it with label %s=%s",
					cluster.LabelData, cluster.DataFollow),
				Command: listVolumes,
			})
		}
	}

	return risks
}

// leftBehindRisks reports the volumes with which only slots have run that the service does not keep.
func (m *Map) leftBehindRisks(svc *cluster.Service) []Risk {
	kept, added := slotNumbers(m.snap, svc)
	isOwn := func(u cluster.VolumeUser) bool { return u.Service == svc.Spec.Name }
	remains := func(u cluster.VolumeUser) bool {
		if isOwn(u) {
			return slices.Contains(kept, u.Slot) || slices.Contains(added, u.Slot)
		}
		return m.wanted[slotOfUser(u)]
	}

	hosts, names := map[string]bool{}, map[string]bool{}
	for name, volumes := range m.byName {
		for _, v := range volumes {
			if HoldsData(v) && slices.ContainsFunc(v.Users, isOwn) && !slices.ContainsFunc(v.Users, remains) {
				hosts[Hostname(m.snap, v.Home)], names[name] = true, true
			}
		}
	}
	if len(hosts) == 0 {
		return nil
	}

	return []Risk{{
		Text: fmt.Sprintf("%s: the data on %s is no longer used (%s)", svc.Spec.Name,
			strings.Join(slices.Sorted(maps.Keys(hosts)), ", "), NameVolumes(slices.Sorted(maps.Keys(names)))),
		Remedy:  "it is kept for more replicas, until you run shoal volume rm on its node",
		Command: listVolumes,
	}}
}
