package treecopy

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// startNext makes the pair's next copy start from its complete one, and returns that.
func (p *pair) startNext(dir string, keepsIndex bool) (earlier *Copy) {
	earlier, earlierIndexes := p.copy, p.src.IndexDir
	p.src.IndexDir = filepath.Join(dir, "indexes")
	if keepsIndex && p.src.InheritIndex(earlier.dir, earlierIndexes) == "" {
		p.t.Fatal("the earlier copy has no index")
	}

	var err error
	p.copy, err = OpenCopy(filepath.Join(dir, "copy"))
	must(p.t, err)
	must(p.t, p.copy.StartFrom(p.t.Context(), earlier.dir))
	return earlier
}

func inodeOf(t *testing.T, c *Copy, name string) uint64 {
	var st unix.Stat_t
	must(t, unix.Lstat(filepath.Join(c.Dir(), name), &st))
	return st.Ino
}

func TestCopySharesOnlyUnchangedFiles(t *testing.T) {
	for _, keepsIndex := range []bool{true, false} {
		t.Run(fmt.Sprint("index ", keepsIndex), func(t *testing.T) {
			disk := newDisk(t, "tmpfs")
			p := newPair(t, disk)
			names := []string{"same", "written", "mode", "owner", "cut", "linked"}
			for _, name := range names {
				p.write(name, noise(1, 3*blockSize))
			}
			must(t, os.Link(p.path("linked"), p.path("twin")))
			p.finish()
			before := describe(t, p.copy.Dir())

			p.write("written", noise(2, 3*blockSize))
			p.write("linked", noise(3, 10))
			must(t, os.Chmod(p.path("mode"), 0o400), os.Chown(p.path("owner"), 7, 7), os.Truncate(p.path("cut"), 5))
			earlier := p.startNext(filepath.Join(disk, "next"), keepsIndex)
			p.finish()

			checkTree(t, earlier.Dir(), before)
			for _, name := range names {
				if got, want := inodeOf(t, earlier, name) == inodeOf(t, p.copy, name), name == "same"; got != want {
					t.Errorf("file %s is shared: got %t, want %t", name, got, want)
				}
			}
			if _, err := p.copy.Pull(t.Context(), p.fetch); !errors.Is(err, errSharesFiles) {
				t.Errorf("a pass after the commit: got %v, want %v", err, errSharesFiles)
			}
		})
	}
}

func TestNoPassChangesAnEarlierCopy(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			disk, r := newDisk(t, "tmpfs"), rand.New(rand.NewPCG(seed, 1))
			p := newPair(t, disk)
			churn(p.src.Dir, r, 60)
			p.finish()

			trees := map[string][]string{}
			for round := range 4 {
				trees[p.copy.Dir()] = describe(t, p.copy.Dir())
				p.startNext(filepath.Join(disk, fmt.Sprint("next", round)), r.IntN(3) > 0)
				for range 2 {
					churn(p.src.Dir, r, r.IntN(15))
					p.pull()
				}
				p.finish()

				for dir, want := range trees {
					checkTree(t, dir, want)
				}
			}
		})
	}
}

func TestEstimateCountsChangedFiles(t *testing.T) {
	p := newPair(t, newDisk(t, "tmpfs"))
	p.write("same", noise(1, 1<<20))
	p.finish()
	p.write("new", noise(2, 1<<16))

	for index, want := range map[string]int64{p.copy.Index: 1 << 16, "": 1<<20 + 1<<16, "gone": 1<<20 + 1<<16} {
		_, got, err := p.src.Estimate(t.Context(), index)
		if err != nil || got < want || got > want+blockSize { // directories count too
			t.Errorf("since the index %q: got %d bytes and %v, want %d", index, got, err, want)
		}
	}
}
