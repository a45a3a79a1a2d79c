package volume

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// recordHomes records where tasks have run. A task is marked only in a later plan, so that a conflict on the task
// cannot hold up the record of its data.
func (b *planBuilder) recordHomes() {
	volumes, covered := homes.Unrecorded(b.snap)
	for _, v := range volumes {
		if v.ID != "" {
			b.addGroup("a task has run with volume "+v.Name, store.PutSpec(v))
			continue
		}

		v.ID = b.env.NewID()
		b.noteEmptyStart(v)
		b.addGroup("volume "+v.Name+" has a home", store.Create(v))
	}

	for _, t := range covered {
		b.addGroup("the task's volumes are recorded", markTask(t, cluster.DataRecorded))
	}
}

// noteEmptyStart marks a new record as older than all of its stack's migrations, if it replaces data that a user has
// given up. The next deploy then runs the migrations again.
func (b *planBuilder) noteEmptyStart(v *cluster.Volume) {
	_, name := v.Subject()
	stack := b.stack(name)
	if stack == nil || !b.replacesForgottenData(v, stack) {
		return
	}

	replacedAt := b.env.Now
	if stack.IsRollingOut() && stack.MigratedAt.Before(stack.Rollout.StartedAt) { // its migrations are yet to end
		replacedAt = stack.Rollout.StartedAt
	}
	v.NoteRestore(cluster.DataMark{At: stack.CreatedAt}, replacedAt)
}

// replacesForgottenData reports whether a new volume is the only one of its name, although the stack has run with
// such a volume before.
func (b *planBuilder) replacesForgottenData(v *cluster.Volume, stack *cluster.Stack) bool {
	if cluster.IsAnchor(v.Name) || len(slices.Collect(b.snap.VolumesByName(v.Name))) > 0 {
		return false
	}

	// No task need remember the data: a restore and `service rm` delete tasks. But a task from before the revision went
	// live shows that only the record is late, as when a service begins to follow its data.
	isFromBefore := func(t *cluster.Task) bool {
		return t.Data == "" && homes.HasRun(t) && t.CreatedAt.Before(stack.LastServed().LiveAt)
	}
	isLate := slices.ContainsFunc(homes.TasksWith(b.snap, v.Home, v.Name), isFromBefore)
	for _, names := range homes.FindMigratedVolumes(b.snap, stack) {
		if slices.Contains(names, v.Name) && !isLate {
			return true
		}
	}

	hadItElsewhere := func(t *cluster.Task) bool {
		return t.Data == cluster.DataRecorded && t.NodeID != v.Home && slices.Contains(homes.Names(t), v.Name)
	}
	return slices.ContainsFunc(v.Users, func(u cluster.VolumeUser) bool {
		s, exists := b.snap.ServiceByName(u.Service)
		return exists && slices.ContainsFunc(slices.Collect(b.snap.TasksByService(s.ID)), hadItElsewhere)
	})
}

func markTask(t *cluster.Task, data cluster.TaskData) store.Change {
	marked := cluster.ShallowCopy(t)
	marked.Data = data
	return store.PutSpec(marked)
}

// maintainRecord makes the first of the changes that keep a record in step with its services and nodes.
func (b *planBuilder) maintainRecord(v *cluster.Volume) {
	change := func(why string, f func(*cluster.Volume)) { b.addGroup("volume "+v.Name+": "+why, b.edit(v.ID, f)) }
	isSettled := func(f cluster.FormerHome) bool { return b.isSettled(v, f) }

	uses := homes.Uses(b.snap, v)
	labels := declaredLabels(uses, v.Name)
	keepBackupLabels(labels, v.Declared)
	lost := homes.IsLost(b.snap, v)

	switch {
	case len(uses) > 0 && !maps.Equal(labels, v.Declared):
		change("its labels have changed", func(v *cluster.Volume) { applyLabels(v, labels) })
	case b.isObsolete(v, len(uses) > 0) && !b.snap.Swarm().IsRestoring():
		b.deleteRecord(v)
	case b.defaultPlaceOf(v) != v.DefaultPlace:
		change("the place for all volumes has changed", b.applyDefaultPlace)
	case lost && v.LostAt.IsZero() && !b.isBeingFilled(v):
		change("its home is lost", func(v *cluster.Volume) { v.LostAt = b.env.Now })
	case !lost && !v.LostAt.IsZero():
		change("its home is back", func(v *cluster.Volume) { v.LostAt = time.Time{} })
	case v.Moving == nil && !hasLeaseOfSettings(v): // a recovery relies on its lease
		change("its lease begins, changes or ends", b.resetLease)
	case lost && len(b.unaskedHolders(v)) > 0:
		change("a machine with a copy has joined again", func(v *cluster.Volume) {
			v.CopyOn = append(v.CopyOn, b.unaskedHolders(v)...)
		})
	case !lost && slices.ContainsFunc(v.CopyOn, b.hasLeft): // even during a move, since it could still read the data
		change("a copy's node has left", func(v *cluster.Volume) { v.CopyOn = slices.DeleteFunc(v.CopyOn, b.hasLeft) })
	case slices.ContainsFunc(v.Former, isSettled):
		change("old data is gone", func(v *cluster.Volume) { v.Former = slices.DeleteFunc(v.Former, isSettled) })
	}
}

// defaultPlaceOf returns what [cluster.Volume.DefaultPlace] should be. A place would protect the record of a volume
// that is gone, so it waits for the home to report data.
func (b *planBuilder) defaultPlaceOf(v *cluster.Volume) string {
	switch r := v.HomeReport(); {
	case b.placeForAll == nil, v.Declared[cluster.LabelBackup] != "", cluster.IsAnchor(v.Name), len(v.Owners) == 0,
		b.snap.PreviewOf(v) != nil:
		return ""
	case r.Epoch == 0, r.External, homes.IsLost(b.snap, v):
		return v.DefaultPlace
	}
	return b.placeForAll.Spec.Name
}

func (b *planBuilder) applyDefaultPlace(v *cluster.Volume) {
	v.DefaultPlace = b.defaultPlaceOf(v)
	s := &v.Settings.Backup
	if s.Place != "" || v.DefaultPlace == "" {
		return
	}

	s.Place, s.Schedule = v.DefaultPlace, cluster.DefaultBackupSchedule
	if v.Declared[cluster.LabelKeep] == "" {
		s.Keep = cmp.Or(s.Keep, b.placeForAll.Cover.Keep)
	}
}

func (b *planBuilder) hasLeft(nodeID string) bool {
	_, member := b.node(nodeID)
	return !member
}

// isBeingFilled reports whether the home lacks the volume only because a restore has yet to create it.
func (b *planBuilder) isBeingFilled(v *cluster.Volume) bool {
	return v.Epoch == 1 && v.Moving != nil && v.Moving.To == v.Home && homes.IsUpFor(b.snap, v.Home, v.ID)
}

// unaskedHolders returns the nodes that may have a copy under an earlier ID. They report it once they are in CopyOn.
func (b *planBuilder) unaskedHolders(v *cluster.Volume) []string {
	return slices.DeleteFunc(homes.Rejoined(b.snap, v), func(id string) bool { return slices.Contains(v.CopyOn, id) })
}

func hasLeaseOfSettings(v *cluster.Volume) bool {
	return (v.Lease != "") == (v.Settings.RecoverAfter > 0) && v.ShortLease == v.Settings.ShortLease()
}

func (b *planBuilder) resetLease(v *cluster.Volume) {
	v.Lease, v.ShortLease = "", v.Settings.ShortLease()
	if v.Settings.RecoverAfter > 0 {
		v.Lease = b.env.NewID()
	}
}

// declaredLabels returns the settings that the tasks' mounts give a volume. Where services disagree, the greater text
// wins, so that the result does not depend on which of them started last.
func declaredLabels(tasks []*cluster.Task, volume string) map[string]string {
	labels := map[string]string{}
	for _, t := range tasks {
		for name, m := range homes.Mounts(t) {
			if name != volume {
				continue
			}

			for key, value := range cluster.SettingLabels(m) {
				labels[key] = max(labels[key], value)
			}
		}
	}

	return labels
}

// keepBackupLabels adds the earlier labels of backups if the one with the place is gone. Backups end only with the
// place "none", and not because an old file was deployed or a mount was removed for a while.
func keepBackupLabels(labels, earlier map[string]string) {
	if labels[cluster.LabelBackup] != "" || earlier[cluster.LabelBackup] == "" {
		return
	}

	for _, key := range []string{
		cluster.LabelBackup, cluster.LabelKeep, cluster.LabelBefore, cluster.LabelBeforeIn, cluster.LabelLive,
	} {
		if labels[key] == "" && earlier[key] != "" {
			labels[key] = earlier[key]
		}
	}
}

// applyLabels changes the settings whose labels were added, changed or removed. If the result contradicts an earlier
// `volume update`, the labels alone count, except for backups.
func applyLabels(v *cluster.Volume, labels map[string]string) {
	changed := map[string]string{}
	for _, keys := range []map[string]string{labels, v.Declared} {
		for key := range keys {
			if labels[key] != v.Declared[key] {
				changed[key] = labels[key]
			}
		}
	}

	v.Declared = labels
	merged, alone := v.Settings, cluster.VolumeSettings{}
	switch {
	case merged.Apply(changed) == nil:
		v.Settings = merged
	case alone.Apply(labels) == nil:
		v.Settings = alone
		v.Settings.Backup = merged.Backup
	}
}

// isObsolete reports whether a record leads to no data, and no task could be surprised by that.
func (b *planBuilder) isObsolete(v *cluster.Volume, used bool) bool {
	if len(v.Owners) == 0 { // adopted just as a task's run was recorded
		for other := range b.snap.VolumesByName(v.Name) {
			if other.Home == v.Home && len(other.Owners) > 0 {
				return true
			}
		}
	}

	// A former home needs the record to learn that its data no longer counts.
	unaware := func(f cluster.FormerHome) bool { return !b.hasLeft(f.Node) && v.Reports[f.Node].Epoch <= f.Epoch }
	if homes.IsProtected(v) || v.Moving != nil || slices.ContainsFunc(v.Former, unaware) {
		return false
	}

	_, member := b.node(v.Home)
	report := v.HomeReport()
	gone := report.Missing || !member && (!used || report.External)

	// A task that has run would bring the record back. One that has not is waiting on the node for it to go.
	return gone && !slices.ContainsFunc(homes.TasksWith(b.snap, v.Home, v.Name), func(t *cluster.Task) bool {
		return homes.Follows(b.snap, t) && homes.HasRun(t) && (homes.IsLive(t) || t.Data == "")
	})
}

// isSettled reports whether a former home has left, or has no data of that epoch. One that has handed a lost volume
// over stays in any case: its machine may join again, and a disk that is missing may return.
func (b *planBuilder) isSettled(v *cluster.Volume, f cluster.FormerHome) bool {
	if f.HandedOver && homes.IsLost(b.snap, v) {
		return false
	}
	return b.hasLeft(f.Node) || !homes.KeepsOldData(v, f)
}
