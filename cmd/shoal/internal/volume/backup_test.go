package volume

import (
	"io"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestABackupThatFailsOrFailsItsTestFailsTheCommand(t *testing.T) {
	var unsaved, untested cluster.BackupState
	unsaved.Saved.Err, untested.Tested.Err = "no room", "a file differs"
	for _, s := range []cluster.BackupState{unsaved, untested} {
		if err := reportBackup(io.Discard, s); err == nil {
			t.Errorf("%+v: got no error", s)
		}
	}
}
