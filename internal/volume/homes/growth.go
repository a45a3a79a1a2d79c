package homes

import (
	"fmt"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

// freezeStep is the unit to which a proposed freeze limit is rounded up.
const freezeStep = 5 * time.Second

// AdviseOnFreeze returns what to do about a volume whose snapshot needs a pause of about the given length. The
// proposed limit is generous, because containers resume as soon as the snapshot is complete.
func AdviseOnFreeze(volume string, s cluster.VolumeSettings, needed time.Duration) string {
	const alternatives = "keep the data on XFS or btrfs, or back up a dump (see shoal docs backups)"
	if s.FreezeLimit() >= s.MaxFreeze() {
		return "Its --freeze cannot be raised: " + alternatives
	}

	proposed := max(3*needed, 2*s.FreezeLimit())
	proposed = min((proposed + freezeStep - 1).Truncate(freezeStep), s.MaxFreeze())
	return fmt.Sprintf("If its clients can wait, run 'shoal volume update --freeze %ds %s'. Otherwise %s",
		proposed/time.Second, volume, alternatives)
}

// WarnOfGrowth returns why the volume's backups will fail if it keeps growing, or "".
func WarnOfGrowth(snap *store.Snapshot, v *cluster.Volume) string {
	state, limit, size := v.BackupState(), v.Settings.FreezeLimit(), v.HomeReport().Size
	switch {
	case v.Settings.Backup.Live: // it needs neither a pause nor a copy
		return ""
	case state.Froze > limit/2: // the pause jumps once the files no longer fit in memory, so warn early
		return fmt.Sprintf("The last backup paused its containers for %s, and backups fail beyond %s. %s",
			state.Froze.Round(10*time.Millisecond), limit, AdviseOnFreeze(Ref(snap, v), v.Settings, state.Froze))
	case state.MaxSize > 0 && size > state.MaxSize/4*3:
		return fmt.Sprintf("It holds %s, and backups fail beyond about %s, because %s then has no room for a snapshot. "+
			"Free disk space there, or back up a dump (see shoal docs backups)",
			text.Size(size), text.Size(state.MaxSize), Hostname(snap, v.Home))
	}
	return ""
}
