package treecopy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/test/need"
)

// TestMain runs the tests in a mount namespace of their own if it can; see newDisk.
func TestMain(m *testing.M) {
	if os.Geteuid() != 0 || os.Getenv("TREE_TEST_UNSHARED") != "" {
		os.Exit(m.Run())
	}

	cmd := exec.Command(os.Args[0], os.Args[1:]...)
	cmd.Env = append(os.Environ(), "TREE_TEST_UNSHARED=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &unix.SysProcAttr{Unshareflags: unix.CLONE_NEWNS, Pdeathsig: unix.SIGKILL}
	if cmd.Start() != nil {
		os.Exit(m.Run())
	}

	_ = cmd.Wait()
	os.Exit(cmd.ProcessState.ExitCode())
}

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newDisk mounts an empty file system in memory. Syncing it does not wait for other programs' writes.
func newDisk(t testing.TB, fsType string) string {
	need.Root(t)
	if os.Getenv("TREE_TEST_UNSHARED") == "" {
		need.Missing(t, "cannot make a mount namespace")
	}

	dir := t.TempDir()
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	if fsType == "tmpfs" {
		must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size=400m"))
		return dir
	}

	const script = `truncate -s 300M "$1" && PATH=$PATH:/sbin "mkfs.$0" -q "$1" && mount -o loop "$1" "$2"`
	out, err := exec.Command("sh", "-c", script, fsType, newDisk(t, "tmpfs")+"/image", dir).CombinedOutput()
	if err != nil {
		t.Logf("using the file system of %s, for lack of a loop device: %v: %s", dir, err, out)
	}

	return dir
}

// pair is a source and its copy.
type pair struct {
	t    *testing.T
	src  Source
	copy *Copy
	last []byte // the last pass
	cut  int    // if not 0, passes end after this many bytes
}

func newPair(t *testing.T, disk string) *pair {
	defaultTime := settleTime
	settleTime = 20 * time.Millisecond
	t.Cleanup(func() { settleTime = defaultTime })

	dir, err := os.MkdirTemp(disk, "")
	must(t, err, os.Mkdir(dir+"/src", 0o755))
	c, err := OpenCopy(dir + "/copy")
	must(t, err)

	return &pair{t: t, src: Source{Dir: dir + "/src", IndexDir: dir + "/index"}, copy: c}
}

func (p *pair) path(name string) string { return filepath.Join(p.src.Dir, name) }

func (p *pair) write(name string, content []byte) {
	must(p.t, os.MkdirAll(filepath.Dir(p.path(name)), 0o755), os.WriteFile(p.path(name), content, 0o644))
}

func (p *pair) fetch(ctx context.Context, base Base) (io.ReadCloser, error) {
	var b bytes.Buffer
	if err := p.src.Send(ctx, &b, base); errors.Is(err, ErrUnknownBase) {
		return nil, err
	}

	p.last = b.Bytes()
	if p.cut != 0 {
		b.Truncate(p.cut % b.Len())
	}
	return io.NopCloser(&b), nil
}

func (p *pair) pull() Pass {
	p.t.Helper()
	pass, err := p.copy.Pull(p.t.Context(), p.fetch)
	must(p.t, err)
	return pass
}

// settle pulls until the source trusts the stat of every file.
func (p *pair) settle() {
	r, err := openRoot(p.src.Dir)
	must(p.t, err)
	defer r.close()

	for done := false; !done; {
		done = p.pull().Consistent || !stampsMappedWrites(r)
	}
}

func (p *pair) commit(v Version) error {
	return errors.Join(p.copy.Commit(v), p.copy.Settle(p.t.Context()))
}

// finish commits a still pass and compares the trees.
func (p *pair) finish() {
	p.t.Helper()
	p.src.Still = true
	p.pull()
	p.src.Still = false
	must(p.t, p.commit(Version{Epoch: 1}))
	checkTree(p.t, p.copy.Dir(), describe(p.t, p.src.Dir))
}

func checkTree(t *testing.T, dir string, want []string) {
	t.Helper()
	got := describe(t, dir)
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("the trees differ:\n got %s\nwant %s", got[i], want[i])
		}
	}
}

// describe returns a line for each file with all that a copy must keep. It shares no code with the package.
func describe(t testing.TB, dir string) (lines []string) {
	firstNames := map[uint64]string{}
	must(t, filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		var st unix.Stat_t
		must(t, err, unix.Lstat(name, &st))
		if firstNames[st.Ino] == "" {
			firstNames[st.Ino] = name[len(dir):]
		}

		var content []byte
		if d.Type().IsRegular() {
			content, err = os.ReadFile(name)
		}

		target, _ := os.Readlink(name)
		lines = append(lines, fmt.Sprintf("%q = %q %o %d:%d %v %d %d/%x -> %q %q", name[len(dir):], firstNames[st.Ino],
			st.Mode, st.Uid, st.Gid, st.Mtim, st.Rdev, len(content),
			crc32.ChecksumIEEE(content), target, attrsOf(name)))
		return err
	}))

	return append(lines, "end")
}

func attrsOf(name string) (attrs []string) {
	buf := make([]byte, 1024)
	n, _ := unix.Llistxattr(name, buf)
	for key := range strings.SplitSeq(string(buf[:max(n, 0)]), "\x00") {
		if n, err := unix.Lgetxattr(name, key, buf); err == nil {
			attrs = append(attrs, key+"="+string(buf[:n]))
		}
	}

	slices.Sort(attrs)
	return attrs
}

func noise(seed byte, size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b)
	return b
}

// churn makes n random changes below dir. Many fail, which is as good as any other choice.
func churn(dir string, r *rand.Rand, n int) {
	name := func() string {
		return dir + fmt.Sprintf("/%d/%d/%d", r.IntN(3), r.IntN(4), r.IntN(2))[:2*min(3, 1+r.IntN(6))]
	}

	for range n {
		a, b := name(), name()
		write := func(content []byte) error {
			fd, err := unix.Open(a, unix.O_WRONLY|unix.O_CREAT|unix.O_NONBLOCK|unix.O_NOFOLLOW, 0o644)
			if err == nil {
				_, err = unix.Pwrite(fd, content, r.Int64N(4*blockSize))
				unix.Close(fd)
			}
			return err
		}
		changes := []func() error{
			func() error { return write(noise(byte(r.Int()), r.IntN(3*blockSize))) },
			func() error { return write(noise(byte(r.Int()), 10)) },
			func() error { return write(make([]byte, r.IntN(3*blockSize))) },
			func() error { return os.Truncate(a, r.Int64N(6*blockSize)) },
			func() error { return errors.Join(os.Rename(a, dir+".gone"), os.RemoveAll(dir+".gone")) },
			func() error { return os.Rename(a, b) },
			func() error { return unix.Renameat2(0, a, 0, b, unix.RENAME_EXCHANGE) },
			func() error { return os.Link(a, b) },
			func() error { return errors.Join(os.Remove(b), os.Link(a, b)) },
			func() error { return os.Symlink(b, a) },
			func() error { return unix.Mkfifo(a, 0o600) },
			func() error { return unix.Lsetxattr(a, "trusted.n", []byte(b), 0) },
			func() error { return unix.Lremovexattr(a, "trusted.n") },
			func() error { return os.Lchown(a, r.IntN(9), r.IntN(9)) },
			func() error { return unix.Chmod(a, r.Uint32N(0o10000)) },
		}

		_ = os.MkdirAll(filepath.Dir(a), 0o755)
		_ = changes[r.IntN(len(changes))]()
	}
}
