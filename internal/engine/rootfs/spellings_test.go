package rootfs

import (
	"bytes"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/go-archive"
)

// spellings returns every path of up to three of the elements, absolute and relative, with and without a last slash.
func spellings(elements ...string) []string {
	var all []string
	prefixes := []string{"", "/"}
	for range 3 {
		var longer []string
		for _, prefix := range prefixes {
			for _, e := range elements {
				all = append(all, prefix+e, prefix+e+"/")
				longer = append(longer, prefix+e+"/")
			}
		}

		prefixes = longer
	}

	return append(all, "/", "//", "//.", ".//", "/etc//.//")
}

func (j *jail) wantOnly(dir, name, source string) {
	j.Helper()
	if list, err := os.ReadDir(dir); err != nil || len(list) != 1 || list[0].Name() != name {
		j.Errorf("cp %q: the destination's folder has %v (%v), want only %s", source, list, err, name)
	}
}

// The calls of package archive are those of `docker cp` and `shoal cp`.
func TestCopyOutWritesOnlyToItsDestination(t *testing.T) {
	j := newJail(t)
	for _, p := range spellings("etc", ".", "..") {
		if _, err := j.root.Stat(p); err != nil {
			continue // such as etc/etc
		}

		var packed bytes.Buffer
		err := j.root.Pack(t.Context(), &packed, p)
		if _, name := archive.SplitPathDirEntry(p); name == ".." && errdefs.IsInvalidArgument(err) {
			continue
		}
		j.must(err)

		dir := t.TempDir()
		j.must(archive.CopyTo(&packed, archive.CopyInfo{Path: p, Exists: true, IsDir: true}, filepath.Join(dir, "out")))
		j.wantOnly(dir, "out", p)

		mark := strings.TrimPrefix("/etc/mark", path.Join("/", p))
		if _, err := os.Stat(filepath.Join(dir, "out", mark)); err != nil {
			t.Errorf("cp %q: %v", p, err)
		}
	}
}

func TestCopyInWritesOnlyToItsDestination(t *testing.T) {
	j := newJail(t)
	for _, p := range spellings("etc", ".", "..") {
		local := filepath.Join(j.dir, path.Join("/", p))
		source, err := archive.CopyInfoSourcePath(archive.PreserveTrailingDotOrSeparator(local, p), false)
		if err != nil {
			continue
		}

		packed, err := archive.TarResource(source)
		j.must(err)
		dir, renamed, err := archive.PrepareArchiveCopy(packed, source, archive.CopyInfo{Path: "/tmp/out"})
		j.must(err)

		target := newJail(t)
		d, err := target.root.OpenDir(dir)
		j.must(err)
		j.must(d.Unpack(t.Context(), renamed, UnpackOptions{}))
		d.Close()
		j.wantOnly(filepath.Join(target.dir, "tmp"), "out", p)
	}
}
