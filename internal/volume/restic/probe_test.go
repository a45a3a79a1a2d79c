package restic

import (
	"os"
	"path/filepath"
	"testing"
)

func TestProbeMakesNoRepository(t *testing.T) {
	requireRestic(t)
	dir := t.TempDir()
	result, err := Probe(t.Context(), accessTo(filepath.Join(dir, "new"), ""), true)
	if entries, _ := os.ReadDir(dir); err != nil || !result.Created || len(entries) > 0 {
		t.Errorf("got %+v, %v and the files %v; want a repository to be made, and no files", result, err, entries)
	}

	_, err = Probe(t.Context(), accessTo(filepath.Join(dir, "unmounted", "new"), ""), true)
	wantError(t, err, "create or mount that folder")
}
