//go:build known_faults

// These tests assert what the product should do and does not yet. Move each to the other tests once it passes.

package restic

import (
	"os"
	"path/filepath"
	"testing"
)

// With --live, restic gets the volume's _data, which a user may have linked to another disk. It saves only the link.
func TestABackupOfALinkedDataDirIsWholeOrMarked(t *testing.T) {
	r := openFolder(t)
	link := filepath.Join(t.TempDir(), DataDir)
	must(t, os.Symlink(sampleTree(t), link))

	id := save(t, r, link, "v", 0, true)
	all, err := r.List(t.Context())
	must(t, err)
	if err := r.Restore(t.Context(), id, emptyTree(t), roomy); err != nil && !all[0].Incomplete {
		t.Errorf("the backup is listed as whole, but cannot be restored: %v", err)
	}
}
