package homes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// Under Compose, one volume name is one set of files. This file decides for which services that holds on several
// nodes, and what a plan says about it.

// maxNamedServices limits the services that a note lists.
const maxNamedServices = 3

// SharesFiles reports whether all replicas of a service use one volume of each name, and therefore run on one node.
func (m *Map) SharesFiles(svc *cluster.Service) bool {
	return cluster.IsComposeMode(svc.Spec.Labels) && m.explainSeparateData(svc) == ""
}

// explainSeparateData returns why each node has its own volumes for a service, or "" if there is no such reason.
func (m *Map) explainSeparateData(svc *cluster.Service) string {
	placement := cmp.Or(svc.Spec.TaskTemplate.Placement, &swarm.Placement{})
	switch {
	case isGlobal(svc):
		return "the service is global"
	case !svc.FollowsData(m.snap.Swarm()):
		return "the service has no volume affinity (label " + cluster.LabelData + ")"
	case placement.MaxReplicas > 0:
		return "the service sets max_replicas_per_node"
	case len(placement.Preferences) > 0:
		return "the service has placement preferences"
	case len(cluster.FixedHostPorts(cluster.HostPorts(svc.Spec.EndpointSpec))) > 0:
		return "the service publishes a port in host mode"
	case cluster.UsesNetwork(&svc.Spec.TaskTemplate, cluster.HostNetwork):
		return "the service uses its node's network"
	}

	// Two volumes of one name cannot be on one node, so one split volume keeps the replicas apart for all others too.
	for _, name := range commonNames(svc, Names(NextTask(svc, 1))) {
		if m.countHomes(svc, name) > 1 {
			return "volume " + name + " already has different data on several nodes"
		}
	}
	return ""
}

// HasCommonVolume reports whether the service mounts a volume whose name is the same for all replicas.
func HasCommonVolume(svc *cluster.Service) bool {
	return len(commonNames(svc, Names(NextTask(svc, 1)))) > 0
}

func isGlobal(svc *cluster.Service) bool {
	return svc.Spec.Mode.Global != nil || svc.Spec.Mode.GlobalJob != nil
}

// findSharedVolume returns the volume of that name which a task has to share with the other slots of its service, or
// nil. taken holds the volumes that those slots need.
func (m *Map) findSharedVolume(t *cluster.Task, name string, taken []*cluster.Volume) *cluster.Volume {
	if !m.SharesFiles(m.serviceOf(t)) {
		return nil
	}

	for _, v := range m.byName[name] {
		isBeingRecreated := v.HomeReport().Missing && m.hasLiveSibling(t, v)
		if (slices.Contains(taken, v) || isBeingRecreated) && !m.hadSeparateData(t, v) {
			return v
		}
	}
	return nil
}

// hadSeparateData reports whether the task's slot ran with another volume of v's name while v existed. A member of a
// database cluster that has lost its volume must start empty, and not in the files of the last other member.
func (m *Map) hadSeparateData(t *cluster.Task, v *cluster.Volume) bool {
	for old := range m.snap.TasksInSlot(t.ServiceID, t.DataSlot()) {
		ranElsewhere := HasRun(old) && old.NodeID != v.Home && slices.Contains(Names(old), v.Name)
		overlapped := v.ID != "" && v.CreatedAt.Before(old.UpdatedAt)
		if ranElsewhere && overlapped && old.DesiredState != swarm.TaskStateRemove {
			return true
		}
	}
	return false
}

// sharedWriterRisks reports that the replicas of a service for which [Map.SharesFiles] is true write to one volume.
func sharedWriterRisks(svc *cluster.Service) []Risk {
	t := NextTask(svc, 1)
	names := slices.DeleteFunc(commonNames(svc, Names(t)), func(name string) bool { return !writesTo(t, name) })
	if len(names) == 0 || !hasSeveralTasks(svc) || cluster.AllowsOverlap(&svc.Spec) {
		return nil
	}

	return []Risk{{
		Text: fmt.Sprintf("the replicas of %s all write to %s, which suits uploads but destroys a database",
			svc.Spec.Name, describeSources(t, names)),
		Remedy:  "accept it with " + allowOverlap + ", or separate their data with max_replicas_per_node: 1",
		Command: "shoal service ps " + svc.Spec.Name,
	}}
}

func writesTo(t *cluster.Task, name string) bool {
	return slices.Contains(writtenNames(t), name) || writesToFolder(t, name)
}

func hasSeveralTasks(svc *cluster.Service) bool {
	return svc.Replicas() > 1 || cluster.Autoscales(&svc.Spec) || isGlobal(svc)
}

// DescribeSharing returns a plan's notes on which of a service's tasks see the same files, and so run on one node.
func (m *Map) DescribeSharing(svc *cluster.Service) []string {
	if !cluster.IsComposeMode(svc.Spec.Labels) {
		return nil
	}
	return append(m.describeReplicas(svc), m.describeNeighbors(svc)...)
}

func (m *Map) describeReplicas(svc *cluster.Service) (notes []string) {
	if !hasSeveralTasks(svc) {
		return nil
	}

	t := NextTask(svc, 1)
	common := commonNames(svc, Names(t))
	sources := describeSources(t, common)
	switch reason := m.explainSeparateData(svc); {
	case len(common) == 0:
	case reason == "":
		notes = append(notes, "its replicas share "+sources+", so they all run on one node")
	default:
		notes = append(notes, "replicas on different nodes each have their own data in "+sources+", because "+reason)
	}

	var paths []string
	for name, mnt := range Mounts(t) {
		// Nobody expects replicas to share an anonymous volume.
		if !slices.Contains(common, name) && !cluster.IsSlotVolume(svc.Spec.Name, mnt) {
			paths = append(paths, mnt.Target)
		}
	}
	if len(paths) > 0 {
		notes = append(notes, "each replica has its own data in "+text.List(paths))
	}
	return notes
}

// describeNeighbors names the other services of the stack that mount one of the service's volumes.
func (m *Map) describeNeighbors(svc *cluster.Service) (notes []string) {
	t := NextTask(svc, 1)
	stack := svc.Spec.Labels[cluster.LabelStack]
	others := PlannedServices(m.snap, stack)
	for _, name := range commonNames(svc, Names(t)) {
		var tied, apart []string
		hasOtherWriter := false
		for _, other := range others {
			next := NextTask(other, 1)
			short := strings.TrimPrefix(other.Spec.Name, stack+"_")
			switch {
			case other.Spec.Name == svc.Spec.Name, !slices.Contains(Names(next), name):
			case m.staysWithOneVolume(svc, name) && m.staysWithOneVolume(other, name) && m.canMeet(svc, other):
				tied = append(tied, short)
				hasOtherWriter = hasOtherWriter || writesTo(next, name)
			default:
				apart = append(apart, short)
			}
		}

		if len(tied) > 0 {
			notes = append(notes, describeTie(t, name, tied, hasOtherWriter))
		}
		if len(apart) > 0 {
			notes = append(notes, fmt.Sprintf("does not share the files in %s with tasks of %s on other nodes",
				describeSource(t, name), text.ListSome(apart, maxNamedServices)))
		}
	}
	return notes
}

// staysWithOneVolume reports whether all tasks of the service go to the only volume of that name.
func (m *Map) staysWithOneVolume(svc *cluster.Service, name string) bool {
	if hasSeveralTasks(svc) {
		return m.SharesFiles(svc)
	}
	return svc.FollowsData(m.snap.Swarm()) && m.countHomes(svc, name) <= 1
}

func describeTie(t *cluster.Task, name string, others []string, hasOtherWriter bool) string {
	note := fmt.Sprintf("shares %s with %s, so they run on one node",
		describeSource(t, name), text.ListSome(others, maxNamedServices))
	switch {
	case !hasOtherWriter || !writesTo(t, name):
		return note
	case findFolder(t, name) != "":
		return note + "; if they only read the folder, add :ro to all its mounts"
	}
	return note + "; more than one of them writes to it"
}

func describeSources(t *cluster.Task, names []string) string {
	var sources []string
	for _, name := range names {
		sources = append(sources, describeSource(t, name))
	}
	return text.List(sources)
}

// describeSource names one of the task's volumes as its Compose file does: "volume shop_db" or "the folder ./data".
func describeSource(t *cluster.Task, name string) string {
	if folder := findFolder(t, name); folder != "" {
		return "the folder " + folder
	}
	return "volume " + name
}

// findFolder returns the folder of a node or of the project that a volume stands for, or "" if it cannot tell.
func findFolder(t *cluster.Task, name string) string {
	stack := t.Labels[cluster.LabelStack]
	for _, m := range t.Spec.ContainerSpec.Mounts {
		if isFolderOf(name, stack, m) {
			return cluster.HostFolderOf(m)
		}

		// The name ends in a [cluster.PathInName]. Two dots mark one that cannot be turned back into its path.
		if m.Source == name && cluster.IsFromFolder(stack, m) && !strings.Contains(name, "..") {
			_, inName, _ := strings.Cut(strings.TrimPrefix(name, stack), "-")
			return "./" + strings.ReplaceAll(inName, ".", "/")
		}
	}
	return ""
}
