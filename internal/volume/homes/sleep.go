package homes

import (
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
)

// FindSleepingDumper returns a service that may sleep and has to run for the volume's backups, because they begin with
// a dump hook. It returns nil if there is none.
func FindSleepingDumper(snap *store.Snapshot, v *cluster.Volume) *cluster.Service {
	settings := v.Settings.Backup
	if settings.Place == "" || settings.Before == "" {
		return nil
	}

	for _, user := range v.Users {
		svc, exists := snap.ServiceByName(user.Service)
		if !exists || (svc.Sleep == nil && !cluster.MaySleep(&svc.Spec)) || IsScaledAway(snap, v) {
			continue
		}

		fullName := svc.Spec.Labels[cluster.LabelStack] + "_" + settings.BeforeIn
		if settings.BeforeIn == "" || user.Service == settings.BeforeIn || user.Service == fullName {
			return svc
		}
	}
	return nil
}

// HasNewData reports whether the volume's last backup lacks something from before its stack fell asleep.
func HasNewData(v *cluster.Volume, state *sleep.State) bool {
	saved := v.BackupState().Saved
	return saved.At.Before(state.UsedUntil) || saved.Err != ""
}

// FindLastUse returns when a task may last have written to a volume whose service is stopped, asleep or falling
// asleep, or else zero. A program such as Redis saves its data only when it is stopped.
func FindLastUse(snap *store.Snapshot, v *cluster.Volume) (last time.Time) {
	for _, user := range v.Users {
		svc, exists := snap.ServiceByName(user.Service)
		times := []time.Time{last}
		switch {
		case !exists:
			continue
		case svc.Spec.Mode.Replicated != nil && svc.Replicas() == 0:
			times = append(times, estimateStop(snap, svc, user.Slot))
		case svc.Sleep.Is(sleep.Settling), svc.Sleep.Is(sleep.Asleep):
			times = append(times, svc.Sleep.UsedUntil)
		default:
			continue
		}

		for t := range snap.TasksByService(svc.ID) {
			times = append(times, t.EndedAt)
		}
		last = slices.MaxFunc(times, time.Time.Compare)
	}
	return last
}

// estimateStop returns when a stopped service was told to stop. If the records of its tasks are deleted, and cannot say
// when they have ended, it adds a grace period each for the open requests and for the program.
func estimateStop(snap *store.Snapshot, svc *cluster.Service, slot int) time.Time {
	for range snap.TasksByService(svc.ID) {
		return svc.UpdatedAt
	}
	return svc.UpdatedAt.Add(2 * NextTask(svc, slot).StopGracePeriod())
}
