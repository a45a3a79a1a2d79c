package keeper

import (
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

func TestABackupProposesItsFreeze(t *testing.T) {
	p := newPlace(t)
	p.a.readTime.Store(int64(3 * time.Second))
	failure := p.backUp(cluster.BackupSettings{}).Saved.Err

	_, arguments, _ := strings.Cut(failure, "shoal volume update --freeze ")
	value, _, _ := strings.Cut(arguments, " db")
	proposed, err := time.ParseDuration(value)
	if err != nil {
		t.Fatalf("got %q, want a command with a longer freeze", failure)
	}

	p.update(func(v *cluster.Volume) { v.Settings.Freeze = proposed })
	p.a.waitReport("there is a backup, with its pause and its room", func(r report) bool {
		return r.Backup.Saved.Err == "" && r.Backup.Froze > 0 && r.Backup.MaxSize > 0
	})
}
