package stack_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func (r stackRig) wantNote(request shoalapi.StackRestore, note string, want bool) {
	r.Helper()
	request.OnlyPlans = true
	if notes := fmt.Sprint(r.goBack(r.Context(), request).Notes); strings.Contains(notes, note) != want {
		r.Errorf("got the notes %s; want %q among them: %v", notes, note, want)
	}
}

func TestPlanPointsToTheBackupOfARemovedVolume(t *testing.T) {
	withRepository(t, func(r *backupRig) {
		r.release(1, 0)
		r.saveVolume("s_data")
		r.removeEverything()
		r.release(2, 0)
		r.saveVolume("s_data")

		newest := shoalapi.StackRestore{Backup: &shoalapi.BackupPoint{}}
		advice := "--at " + r.backups[0].At.UTC().Format(time.RFC3339)
		r.wantNote(newest, advice, false)

		r.backups[0].Size, r.backups[1].Size = 8192, 8192 // an empty database may be as large as a small one
		r.wantNote(newest, advice, true)
	})
}

func TestRollbackWithDataOfAnUnknownStack(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		_, err := r.stacks.RestoreStack(r.Context(), "typo", shoalapi.StackRestore{})
		r.wantMention(err, "stack typo is not deployed")
	})
}
