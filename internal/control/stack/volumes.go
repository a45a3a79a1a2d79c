package stack

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/volume/homes"
)

// writtenVolume is a local volume to which the services of a revision write.
type writtenVolume struct {
	name     string
	services []string
	// labels holds the settings on its mounts.
	labels map[string]string
	// records is empty if no task has run with the volume, or the swarm does not track its data.
	records []*cluster.Volume
}

// listWrittenVolumes returns the volumes to which a stack writes with these specs, sorted by name.
func listWrittenVolumes(snap *store.Snapshot, stack string, specs rollout.Specs) (list []*writtenVolume) {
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

	byName := map[string]*writtenVolume{}
	add := func(service, name string, m mount.Mount) {
		if byName[name] == nil {
			byName[name] = &writtenVolume{name: name, labels: map[string]string{}}
		}

		w := byName[name]
		w.services = addSorted(w.services, service)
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
			w.records = append(w.records, v)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		list = append(list, byName[name])
	}
	return list
}

// checkpointSettings returns a record's settings for checkpoints, as the revision's labels will make them. So the
// deploy that adds the label has a checkpoint already.
func (w *writtenVolume) checkpointSettings(v *cluster.Volume) cluster.VolumeSettings {
	settings := v.Settings
	for _, key := range []string{cluster.LabelCheckpoint, cluster.LabelFreeze} {
		if w.labels[key] != v.Declared[key] {
			_ = settings.Apply(map[string]string{key: w.labels[key]}) // the service's write has validated it
		}
	}
	return settings
}

// editVolume applies edit to a copy of a volume's record, if that exists, and writes it.
func (d draft) editVolume(id string, edit func(*cluster.Volume)) {
	d.put(func(tx *store.Tx) {
		if old, ok := store.Get[*cluster.Volume](tx.Snapshot, id); ok {
			v := old.Clone().(*cluster.Volume)
			edit(v)
			tx.Write(store.PutSpec(v))
		}
	})
}
