package datasafety

import (
	"iter"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/volume/homes"
)

// WrittenVolume is a local volume to which the services of a revision write.
type WrittenVolume struct {
	Name     string
	Services []string
	// labels holds the settings on its mounts.
	labels map[string]string
	// Records is empty if no task has run with the volume, or the swarm does not track its data.
	Records []*cluster.Volume
}

// ListWrittenVolumes returns the volumes to which a stack writes with these specs, sorted by name.
func ListWrittenVolumes(
	snap *store.Snapshot, stack string, specs map[string]swarm.ServiceSpec,
) (list []*WrittenVolume) {
	var owned []*cluster.Volume
	slots := map[string][]int{} // a volume's name may depend on the slot
	for v := range store.List[*cluster.Volume](snap) {
		if slices.Contains(v.Owners, cluster.StackOwner(stack)) && homes.HoldsData(v) {
			owned = append(owned, v)
			for _, u := range v.Users {
				slots[u.Service] = append(slots[u.Service], u.Slot)
			}
		}
	}

	byName := map[string]*WrittenVolume{}
	add := func(service, name string, m mount.Mount) {
		if byName[name] == nil {
			byName[name] = &WrittenVolume{Name: name, labels: map[string]string{}}
		}

		w := byName[name]
		w.Services = strlist.AddSorted(w.Services, service)
		for key, value := range cluster.SettingLabels(m) {
			w.labels[key] = max(w.labels[key], value) // as the volume planner decides
		}
	}
	for service, spec := range specs {
		s := &cluster.Service{Service: swarm.Service{Spec: spec}}
		for _, slot := range append(slots[service], 1) {
			for name, m := range homes.Mounts(homes.NextTask(s, slot)) {
				if !m.ReadOnly && !cluster.IsAnchor(name) {
					add(service, name, m)
				}
			}
		}
	}

	for _, v := range owned {
		if w := byName[v.Name]; w != nil {
			w.Records = append(w.Records, v)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		list = append(list, byName[name])
	}
	return list
}

// CheckpointSettings returns a record's settings for checkpoints, as the revision's labels will make them. So the
// deploy that adds the label has a checkpoint already.
func (w *WrittenVolume) CheckpointSettings(v *cluster.Volume) cluster.VolumeSettings {
	settings := v.Settings
	for _, key := range []string{cluster.LabelCheckpoint, cluster.LabelFreeze} {
		if w.labels[key] != v.Declared[key] {
			_ = settings.Apply(map[string]string{key: w.labels[key]}) // the service's write has validated it
		}
	}
	return settings
}

// These are the reasons for which data gets no checkpoint. Each follows a list of names and a colon.
const (
	WhyHostFolder  = "a folder of the host has no undo. For an undo, mount a named volume in its place"
	WhyOtherSystem = "Shoal does not copy a volume that mounts another file system"
	WhyTurnedOff   = "checkpoints are turned off"
	WhyNoLabel     = "this stack takes checkpoints only with the label " + cluster.LabelCheckpoint
	WhyLost        = "its node is down, or has lost the volume"
	WhyRollback    = "a rollback takes none, even with the label " + cluster.LabelCheckpoint
)

// FindWhyNever returns why the settings leave a volume without a checkpoint in every release, or "".
func (w *WrittenVolume) FindWhyNever(v *cluster.Volume, takesDefaults bool) string {
	switch {
	case w.CheckpointSettings(v).Checkpoint > 0:
		return ""
	case w.labels[cluster.LabelCheckpoint] != "" || v.HasCheckpointsOff:
		return WhyTurnedOff
	case !takesDefaults:
		return WhyNoLabel
	}
	return ""
}

// ChoosePause returns the longest that a checkpoint may pause the containers. A label that accepts a long pause for a
// release does not accept it for every changed variable.
func ChoosePause(settings cluster.VolumeSettings, change cluster.ProgramChange) time.Duration {
	if change == cluster.NewSettings {
		return min(settings.FreezeLimit(), cluster.VolumeSettings{}.FreezeLimit())
	}
	return settings.FreezeLimit()
}

// ListUntrackedData yields the sources of a service's written mounts that are no local volumes, each with the reason
// for which it gets no checkpoint.
func ListUntrackedData(snap *store.Snapshot, spec *swarm.ServiceSpec) iter.Seq2[string, string] {
	return func(yield func(source, why string) bool) {
		if spec.Labels[cluster.LabelData] == cluster.DataAny || spec.Mode.Global != nil { // caches, and nodes' agents
			return
		}

		for _, m := range spec.TaskTemplate.ContainerSpec.Mounts {
			why := ""
			switch {
			case !cluster.HoldsData(m):
			case m.Type == mount.TypeBind && !cluster.IsSystemPath(path.Clean(m.Source)):
				why = WhyHostFolder
			case !homes.HasLocalDriver(m), IsOtherFileSystem(snap, spec.Labels[cluster.LabelStack], m.Source):
				why = WhyOtherSystem
			}

			if why != "" && !yield(m.Source, why) {
				return
			}
		}
	}
}

// IsOtherFileSystem reports whether a node has found that a stack's volume was created with options, as for NFS. The
// mount of an external volume does not show that.
func IsOtherFileSystem(snap *store.Snapshot, stack, name string) bool {
	for v := range snap.VolumesByName(name) {
		if v.HomeReport().External && slices.Contains(v.Owners, cluster.StackOwner(stack)) {
			return true
		}
	}
	return false
}
