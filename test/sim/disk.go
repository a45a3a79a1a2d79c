package sim

import (
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// disk holds a simulated node's part of a volume. Data is the serial number of its last write. Unlike a real node, it
// never refuses a start or a pass, so the managers alone must keep the data safe.
type disk struct {
	record     *cluster.Volume // as last fetched
	data, copy int
	leaseEnd   time.Time
	report     cluster.VolumeReport
}

func (a *agent) disk(name string) *disk {
	if a.disks == nil {
		a.disks = map[string]*disk{}
	}
	if a.disks[name] == nil {
		a.disks[name] = &disk{}
	}
	return a.disks[name]
}

// applyVolumes acts on the volumes in the node's assignments, and reports on them.
func (a *agent) applyVolumes(snap *store.Snapshot) {
	for v := range store.List[*cluster.Volume](snap) {
		if !slices.Contains(v.Nodes(), a.id) {
			delete(a.disks, v.Name)
			continue
		}

		d := a.disk(v.Name)
		if d.record != nil && d.record.Epoch != v.Epoch {
			a.enterEpoch(d, v)
		}

		d.record = v
		d.report.Epoch, d.report.Lease = v.Epoch, v.Lease
		if now, _ := store.Get[*cluster.Volume](a.world.snapshot(), v.ID); now.GrantsLease(a.id, v.Epoch) {
			d.leaseEnd = time.Now().Add(cluster.LeaseDuration)
		}

		a.copyVolume(d)
		a.reportVolume(d)
	}
}

// enterEpoch ends the containers that use the old data and, on the new home, puts the copy in its place.
func (a *agent) enterEpoch(d *disk, v *cluster.Volume) {
	for _, task := range a.tasks {
		if task.running() && slices.Contains(task.volumes, v.Name) {
			task.state = swarm.TaskStateFailed
		}
	}

	d.data = 0
	if v.Home == a.id {
		d.data, d.copy = d.copy, 0
		d.report = cluster.VolumeReport{}
	}
}

// copyVolume makes a pass if the node keeps a copy or is the target of a move.
func (a *agent) copyVolume(d *disk) {
	v := d.record
	isTarget := v.Moving != nil && v.Moving.To == a.id
	if isTarget && d.report.Move == v.Moving.ID && d.report.Done == cluster.StepLast {
		return
	}

	home := a.world.agents[v.Home]
	source := home.disk(v.Name)
	switch {
	case isTarget && v.Moving.Source == cluster.SourceCopy:
	case !isTarget && !slices.Contains(v.CopyOn, a.id):
		return
	case !home.connected, source.record == nil, source.record.Epoch != v.Epoch, a.world.faultChance(30):
		return
	default:
		d.copy, d.report.CopyEpoch = source.data, v.Epoch
		d.report.CopiedAt = time.Now().UTC().Truncate(v.Settings.CopyInterval())
	}

	if isTarget && v.Moving.Step != cluster.StepStopping {
		d.report.Move, d.report.Done, d.report.MoveErr = v.Moving.ID, v.Moving.Step, ""
		if a.world.faultChance(5) {
			d.report.MoveErr = "no space left on device"
		}
	}
}

func (a *agent) reportVolume(d *disk) {
	a.world.update("", func(tx *store.Tx) error {
		stored, _ := store.Get[*cluster.Volume](tx.Snapshot, d.record.ID)
		if reflect.DeepEqual(stored.Reports[a.id], d.report) || !slices.Contains(stored.Nodes(), a.id) {
			return nil
		}

		v := stored.Clone().(*cluster.Volume)
		if v.Reports == nil {
			v.Reports = map[string]cluster.VolumeReport{}
		}
		v.Reports[a.id] = d.report
		tx.Write(store.PutState(v))
		return nil
	})
}

// writeVolumes lets a running task write unless it is frozen, and checks the invariants of volumes: no node but the
// home writes, no other task of the slot does, and every write follows the one before.
func (a *agent) writeVolumes(task *localTask) {
	w := a.world
	for _, name := range task.volumes {
		d := a.disk(name)
		if d.record != nil && d.record.Home == a.id && d.record.Lease != "" && time.Now().After(d.leaseEnd) {
			continue
		}

		for v := range w.snapshot().VolumesByName(name) {
			if v.Home != a.id {
				w.failf("task %s writes to volume %s on %s, but its home is %s", task.id, name, a.id, v.Home)
			}
		}
		for _, other := range a.tasks {
			if other != task && other.writesAs == task.writesAs && other.running() &&
				slices.Contains(other.volumes, name) {
				w.failf("task %s and another of its slot both write to volume %s on %s", task.id, name, a.id)
			}
		}
		if d.data != w.lastWrites[name] {
			w.failf("task %s finds write %d in volume %s, not %d", task.id, d.data, name, w.lastWrites[name])
		}

		w.stats.Writes++
		d.data, w.lastWrites[name] = w.stats.Writes, w.stats.Writes
	}
}
