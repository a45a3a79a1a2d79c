package folder

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/lib/filelist"
)

func TestTheRecordOfVersion070Opens(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	sum := func(content string) string { return fmt.Sprintf("0 %.16x", sha256.Sum256([]byte(content))) }
	writeFiles(t, x.top, files{"a": "1", "kept": "theirs", "rows": "1"})
	writeFiles(t, filepath.Dir(x.top), files{earlierRecordName: fmt.Sprintf(`{"Version": "1",
		"Sums": {"files": "folder", "files/a": %[1]q, "files/kept": %[2]q, "files/rows": %[1]q},
		"Origins": {"files/kept": %[1]q}, "Imported": {"files/rows": ""}}`, sum("1"), sum("skipped"))})

	for want, all := range map[string]files{
		"kept was changed":  {"a": "2", "kept": "skipped", "rows": "1"},
		"rows is gone here": {"a": "2", "kept": "1"},
	} {
		if err := x.deploy(want, all); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}

	x.pack("2", files{"a": "2", "kept": "1"}, func(d *filelist.Delivery) { d.Kept = []string{"rows"} })
	x.rollBack("2")
	x.want(files{"a": "2", "kept": "theirs", "rows": "1"})

	writeFiles(t, filepath.Join(x.scratch, "1/top"), files{"a": "1"}) // its images have no list
	x.rollBack("1")
	x.want(files{"a": "1", "kept": "theirs", "rows": "1"})
}

func TestAWritableCopyKeepsItsWrites(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	view := CopyView{Image: filepath.Join(x.scratch, "image"), Dir: filepath.Join(x.scratch, "task"), Top: "top"}
	open := func(_ filelist.Copy, use func(CopyView) error) error { return use(view) }
	writeFiles(t, view.Image, files{"top/code": "1", "top/conf": "1", "top/install": "1"})
	writeFiles(t, view.Dir, files{"top/code": "1", "top/conf": "theirs", "top/rows": "early"})

	view.IsRunning = true
	check(t, x.TakeCopies(t.Context(), []filelist.Copy{{Image: "image", Subpath: "."}}, open, false))

	view.IsRunning = false
	writeFiles(t, view.Dir, files{"top/rows": "late"})
	check(t, x.TakeCopies(t.Context(), nil, open, true))
	check(t, x.deploy("2", files{"code": "2", "conf": "1", "install": "1"}))
	x.want(files{"code": "2", "conf": "theirs", "rows": "late"})

	writeFiles(t, x.top, files{"rows": "in the volume"})
	check(t, x.TakeCopies(t.Context(), nil, open, true))
	x.rollBack("image")
	x.want(files{"code": "1", "conf": "theirs", "rows": "in the volume"})
}
