package treecopy

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/durable/durabletest"
)

var (
	seeds  = flag.Uint64("tree.seeds", 2, "number of random trees")
	fsType = flag.String("tree.fs", "ext4", "file system to test on: ext4, xfs or btrfs")
)

func TestEverythingIsKept(t *testing.T) {
	const (
		capability = "\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
		acl        = "\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x02\x00\x07\x00\x05\x00\x00\x00" +
			"\x04\x00\x05\x00\xff\xff\xff\xff" + "\x10\x00\x07\x00\xff\xff\xff\xff" + "\x20\x00\x05\x00\xff\xff\xff\xff"
	)

	p := newPair(t, newDisk(t, *fsType))
	p.write("shared/older than the ACL", nil)
	p.write("latin1 \xe4\n", []byte("x"))
	p.write("program", noise(1, maxData+1))
	must(t,
		os.Chown(p.src.Dir, 70, 70),
		os.Chown(p.path("program"), 5, 6),
		unix.Chmod(p.path("program"), 0o6755),
		unix.Setxattr(p.path("program"), "security.capability", []byte(capability), 0),
		os.Chtimes(p.path("program"), time.Time{}, time.Unix(-1000, 7)),
		unix.Setxattr(p.path("shared"), "system.posix_acl_default", []byte(acl), 0),
		unix.Mknod(p.path("null"), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))),
		unix.Mknod(p.path("socket"), unix.S_IFSOCK|0o600, 0))
	p.write("shared/newer", nil)
	p.finish()
	p.finish()
}

func TestOnlyChangesTravel(t *testing.T) {
	p := newPair(t, newDisk(t, *fsType))
	content := noise(1, 100*blockSize)
	p.write("db", content)
	finishWithin := func(blocks int) {
		t.Helper()
		p.finish()
		if len(p.last) > blocks*blockSize+500 {
			t.Fatalf("the pass has %d bytes, want at most %d blocks", len(p.last), blocks)
		}
	}

	p.cut = 70 * blockSize
	if _, err := p.copy.Pull(t.Context(), p.fetch); err == nil {
		t.Fatal("half a pass was accepted")
	}
	p.cut = 0
	finishWithin(36)

	content[50*blockSize]++
	clear(content[:10*blockSize])
	p.write("db", content)
	finishWithin(1)

	must(t, os.RemoveAll(p.src.IndexDir))
	finishWithin(0)
}

func TestHolesCostNothing(t *testing.T) {
	p := newPair(t, newDisk(t, *fsType))
	f, err := os.Create(p.path("sparse"))
	must(t, err)
	_, err = f.WriteAt([]byte("end"), 1<<40)
	must(t, err, f.Close())
	p.pull()

	info, err := os.Stat(p.copy.Dir() + "/sparse")
	size, sizeErr := Size(t.Context(), p.copy.Dir())
	must(t, err, sizeErr)
	if info.Size() != 1<<40+3 || size > 1<<20 {
		t.Errorf("the copy has %d bytes and takes %d", info.Size(), size)
	}
}

// A write to a mapped page that is already dirty changes no file time.
func TestMappedWrites(t *testing.T) {
	for _, fs := range []string{*fsType, "tmpfs"} {
		p := newPair(t, newDisk(t, fs))
		p.copy = newPair(t, newDisk(t, "tmpfs")).copy // its syncs must not clean the source's pages
		p.write("db", noise(1, blockSize))
		f, err := os.OpenFile(p.path("db"), os.O_RDWR, 0)
		must(t, err)
		page, err := unix.Mmap(int(f.Fd()), 0, blockSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		must(t, err, f.Close())

		page[0]++
		p.settle()

		settleTime = -time.Hour // leaves only the rules for mappings
		p.pull()
		for range 3 {
			page[0]++
			p.finish()
		}

		must(t, unix.Munmap(page))
	}
}

func TestChangeThatRestoresSizeAndTime(t *testing.T) {
	p := newPair(t, newDisk(t, *fsType))
	for _, content := range []string{"one", "two"} {
		p.write("f", []byte(content))
		must(t, os.Chtimes(p.path("f"), time.Time{}, time.Unix(1, 0)))
		p.settle()
		p.finish()
	}
}

func TestNewInodeIsLinkedAgain(t *testing.T) {
	p := newPair(t, newDisk(t, *fsType))
	for _, content := range []string{"one", "two"} {
		p.write("../a", []byte(content))
		must(t, os.Link(p.path("../a"), p.path("../b")))
		must(t, os.Rename(p.path("../a"), p.path("a")), os.Rename(p.path("../b"), p.path("b")))
		p.finish()
	}
}

func TestRecentChangeIsNotTrusted(t *testing.T) {
	p := newPair(t, newDisk(t, *fsType))
	settleTime = time.Hour
	p.write("f", []byte("one"))
	p.pull()

	if p.pull().Consistent || p.commit(Version{}) == nil {
		t.Error("a live pass over recent changes counts as consistent")
	}
}

func TestFrozenPass(t *testing.T) {
	p := newPair(t, newDisk(t, *fsType))
	p.write("db", noise(1, minCloneSize))
	p.finish()
	before := describe(t, p.src.Dir)

	var frozen []string
	thawErr := errors.New("thawed early")
	p.src.Freeze = func(ctx context.Context, read func(context.Context) error) error {
		p.write("db", noise(2, minCloneSize))
		frozen = describe(t, p.src.Dir)
		defer p.write("db", []byte("after the thaw"))
		return errors.Join(read(ctx), thawErr)
	}

	_, err := p.copy.Pull(t.Context(), p.fetch)
	if err == nil || err.Error() != "thawed early" || p.commit(Version{}) == nil {
		t.Fatalf("a pass whose freeze has failed: %v", err)
	}
	checkTree(t, p.copy.Dir(), before)

	thawErr = nil
	p.pull()
	must(t, p.commit(Version{}))
	checkTree(t, p.copy.Dir(), frozen)
}

// Passes run while the tree changes. Some are cut, some are rolled back, and sometimes the source loses its indexes.
func TestRandomTrees(t *testing.T) {
	disk := newDisk(t, *fsType)
	for seed := range *seeds {
		p := newPair(t, disk)
		r := rand.New(rand.NewPCG(seed, 0))
		for round := range uint64(8) {
			before := describe(t, p.copy.Dir())

			var writer sync.WaitGroup
			writer.Go(func() { churn(p.src.Dir, rand.New(rand.NewPCG(seed, round)), 8<<(round%6)) })
			for range 4 {
				p.pullWithFault(r)
			}
			writer.Wait()

			if p.copy.Version != nil {
				checkTree(t, p.copy.Dir(), before)
			}
			p.finish()

			switch r.IntN(3) {
			case 0:
				must(t, p.copy.Invalidate())
			case 1:
				p.settle()
			}
		}

		must(t, os.RemoveAll(p.path("..")))
	}
}

func (p *pair) pullWithFault(r *rand.Rand) {
	switch r.IntN(8) {
	case 0:
		p.cut = 1 + r.IntN(1<<30)
		_, _ = p.copy.Pull(p.t.Context(), p.fetch)
		p.cut = 0
	case 1:
		must(p.t, p.copy.Rollback())
	case 2:
		must(p.t, os.RemoveAll(p.src.IndexDir))
	}

	p.pull()
}

func TestPassCanBeAppliedAgain(t *testing.T) {
	p := newPair(t, newDisk(t, *fsType))
	p.finish()
	r := rand.New(rand.NewPCG(1, 0))

	for range 8 * *seeds {
		churn(p.src.Dir, r, 30)
		p.src.Still = true
		p.pull()
		for _, n := range []int{r.IntN(len(p.last)), len(p.last), r.IntN(len(p.last))} {
			_, _ = (&Copy{dir: p.copy.dir}).applyPass(t.Context(), bytes.NewReader(p.last[:n]))
		}

		must(t, p.commit(Version{}))
		checkTree(t, p.copy.Dir(), describe(t, p.src.Dir))
	}
}

func TestPowerCutLeavesOneVersion(t *testing.T) {
	t.Setenv("TMPDIR", newDisk(t, "tmpfs"))
	t.Run("in memory", func(t *testing.T) {
		p := newPair(t, t.TempDir())
		p.write("a", []byte("1"))
		p.write("b", []byte("1"))
		p.finish()

		disk := durabletest.Watch(t, p.copy.dir)
		p.src.Still = true
		for _, name := range []string{"a", "b"} {
			p.write(name, []byte("2"))
			p.pull()
		}
		must(t, p.commit(Version{Epoch: 2}))

		for _, dir := range disk.AllCuts() {
			c, err := OpenCopy(dir)
			must(t, err)
			must(t, c.Settle(t.Context()))

			a, _ := os.ReadFile(c.Dir() + "/a")
			b, _ := os.ReadFile(c.Dir() + "/b")
			if want := string(rune('0' + c.Version.Epoch)); string(a) != want || string(b) != want {
				t.Errorf("a cut left %q and %q as version %s", a, b, want)
			}
		}
	})
}

func TestFullDiskKeepsTheCopy(t *testing.T) {
	p := newPair(t, newDisk(t, "tmpfs"))
	disk := newDisk(t, "tmpfs")
	resize := func(size string) { must(t, unix.Mount("", disk, "", unix.MS_REMOUNT, "size="+size)) }
	p.copy = newPair(t, disk).copy
	p.finish()
	p.write("f", noise(1, 1<<20))
	p.src.Still = true

	resize("500k")
	if _, err := p.copy.Pull(t.Context(), p.fetch); !errors.Is(err, unix.ENOSPC) || p.copy.Version == nil {
		t.Fatalf("without room for the journal: %v", err)
	}

	resize("1500k")
	p.pull()
	if err := p.commit(Version{}); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("without room to apply it: %v", err)
	}

	resize("3m")
	must(t, p.copy.Rollback(), p.copy.Settle(t.Context()))
	checkTree(t, p.copy.Dir(), describe(t, p.src.Dir))
}

func TestMountPointIsRefused(t *testing.T) {
	p := newPair(t, newDisk(t, "tmpfs"))
	must(t, os.Mkdir(p.path("disk"), 0o755), unix.Mount("tmpfs", p.path("disk"), "tmpfs", 0, ""))

	_, err := p.copy.Pull(t.Context(), p.fetch)
	if err == nil || !strings.Contains(err.Error(), `"disk": another file system`) {
		t.Errorf("got %v", err)
	}
}

func TestFormat1(t *testing.T) {
	t.Setenv("TMPDIR", newDisk(t, "tmpfs"))
	t.Run("in memory", func(t *testing.T) {
		c, err := OpenCopy(durabletest.Copy(t, "testdata/format-1"))
		must(t, err)
		durabletest.CheckSpecimen(t, "testdata/format-1/copy.json", c.record)

		must(t, c.Settle(t.Context()))
		if got, _ := os.ReadFile(c.Dir() + "/f"); string(got) != "new\n" {
			t.Errorf("the journal left %q", got)
		}
	})
}
