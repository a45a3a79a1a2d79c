package datasafety

import (
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// MayStay reports whether a failed release of the service stays if it has changed files that cannot go back.
func MayStay(s *cluster.Service) bool {
	return cluster.IsComposeMode(s.Spec.Labels) && !cluster.IsJob(&s.Spec) &&
		MayUpgradeData(nil, s.ID, nil, &s.Spec)
}

// Obstacle is a reason why a failed release's files may not be rolled back. Its texts follow the name of one service,
// or the names of several.
type Obstacle struct {
	Singular, Plural string
	// SeededVolume is set if the reason is a shared volume with the project's files, which is often only read.
	SeededVolume string
}

func newObstacle(singularVerb, pluralVerb, rest string) Obstacle {
	return Obstacle{Singular: singularVerb + " " + rest, Plural: pluralVerb + " " + rest}
}

// PredictStartCopyObstacle returns why the files of a service that [MayStay] may not go back with a failed release,
// even if they have a checkpoint and no visitor has come. It is zero if the specs show no cause. servers holds the
// services of the stack that keep running.
func PredictStartCopyObstacle(snap *store.Snapshot, s *cluster.Service, servers []*cluster.Service) Obstacle {
	c := s.Spec.TaskTemplate.ContainerSpec
	staysUp := func(d cluster.Dependency) bool { return !d.MustComplete() }
	shared, isSeeded := findSharedVolume(s, servers)

	switch {
	case !isSingleServer(&s.Spec):
		return newObstacle("has", "have", "several tasks or a UDP port")
	case s.DataPolicy(snap.Swarm()) == cluster.DataAny:
		return newObstacle("has", "have", cluster.LabelData+"="+cluster.DataAny)
	case hasUncountedConnections(s):
		return newObstacle("has", "have", "extra privileges or the host's network")
	case slices.ContainsFunc(c.Mounts, isChangedByHost):
		return newObstacle("can", "can", "write to a system folder of the host")
	case shared != "":
		why := newObstacle("shares", "share", "the volume "+shared)
		if isSeeded {
			why.SeededVolume = shared
		}
		return why
	case slices.ContainsFunc(s.Dependencies(), staysUp): // see listUnseenWrites
		return newObstacle("connects", "connect", "to other services")
	}
	return Obstacle{}
}

// hasUncountedConnections reports whether a node cannot tell if a task of the service has been visited.
func hasUncountedConnections(s *cluster.Service) bool {
	task := &s.Spec.TaskTemplate
	access := cluster.AccessOf(s)
	isPrivileged := access != nil && access.Privileged
	return isPrivileged || len(task.ContainerSpec.CapabilityAdd) > 0 || cluster.UsesNetwork(task, cluster.HostNetwork)
}

// isChangedByHost reports whether a mount is a writable device or folder of the host's system, which a scan finds
// changed whatever the task has done. Sockets and the single files of /etc do not change.
func isChangedByHost(m mount.Mount) bool {
	source := path.Clean(m.Source)
	isStill := strings.HasSuffix(source, ".sock") || strings.HasPrefix(source, "/etc/")
	return m.Type == mount.TypeBind && cluster.HoldsData(m) && cluster.IsSystemPath(source) && !isStill
}

// findSharedVolume returns a volume to which s writes and which another of the servers mounts, even read-only, or "".
// It returns a seeded volume only if there is no other.
func findSharedVolume(s *cluster.Service, servers []*cluster.Service) (volume string, isSeeded bool) {
	for name, m := range homes.Mounts(homes.NextTask(s, 1)) {
		mountsIt := func(other *cluster.Service) bool {
			return other.ID != s.ID && slices.Contains(homes.Names(homes.NextTask(other, 1)), name)
		}

		switch {
		case m.ReadOnly || !slices.ContainsFunc(servers, mountsIt):
		case !cluster.HasDeliveryTo(&s.Spec.TaskTemplate, m.Source):
			return name, false
		default:
			volume = name
		}
	}
	return volume, volume != ""
}
