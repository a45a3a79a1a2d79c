package treecopy

import (
	"bytes"
	"errors"
	"io"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// badPasses returns passes that lead out of the tree, to "outside" beside it.
func badPasses() (passes [][]byte) {
	file := func(out encoder, op byte, name string, kind uint32, target string) {
		out.header(op, &header{path: name, mode: kind | 0o777, uid: 7, target: target})
		out.op(opClose)
	}
	steps := []func(out encoder, name string){
		func(out encoder, name string) { file(out, opCreate, name, unix.S_IFREG, "") },
		func(out encoder, name string) { file(out, opUpdate, name, unix.S_IFREG, "") },
		func(out encoder, name string) { file(out, opUpdate, name, unix.S_IFDIR, "") },
		func(out encoder, name string) { out.op(opDelete); out.string(name) },
		func(out encoder, name string) { out.op(opTime); out.string(name); out.time(timestamp{}) },
		func(out encoder, name string) {
			out.op(opLink)
			out.string("linked")
			out.string(name)
			file(out, opUpdate, "linked", unix.S_IFREG, "")
		},
	}

	for _, name := range []string{"../outside/f", "dir/f", "dir", "dir/", "dir/.", "file", "pipe", "..", ".", ""} {
		for _, step := range steps {
			var b bytes.Buffer
			out := newEncoder(&b)
			out.string(passMagic)
			file(out, opCreate, "dir", unix.S_IFLNK, "../outside")
			file(out, opCreate, "file", unix.S_IFLNK, "../outside/f")
			file(out, opCreate, "pipe", unix.S_IFIFO, "")
			step(out, name)
			_ = out.Flush()
			passes = append(passes, b.Bytes())
		}
	}

	return passes
}

func FuzzPassStaysInItsTree(f *testing.F) {
	for _, pass := range badPasses() {
		f.Add(pass)
	}

	disk := newDisk(f, "tmpfs")
	must(f, os.Mkdir(disk+"/outside", 0o700), os.WriteFile(disk+"/outside/f", []byte("mine"), 0o600))
	want := describe(f, disk+"/outside")

	f.Fuzz(func(t *testing.T, pass []byte) {
		c, err := OpenCopy(disk)
		must(t, err)
		_, _ = c.applyPass(t.Context(), bytes.NewReader(pass))

		checkTree(t, disk+"/outside", want)
		must(t, os.RemoveAll(c.Dir()))
	})
}

func FuzzSurveyChangesNothing(f *testing.F) {
	src := Source{Dir: newDisk(f, "tmpfs"), IndexDir: newDisk(f, "tmpfs")}
	must(f, os.WriteFile(src.Dir+"/f", noise(1, 2*blockSize), 0o600), os.Link(src.Dir+"/f", src.Dir+"/g"))
	want := describe(f, src.Dir)

	var index bytes.Buffer
	must(f, survey(f.Context(), src.Dir, &index))
	f.Add(index.Bytes())

	f.Fuzz(func(t *testing.T, index []byte) {
		_ = src.Send(t.Context(), io.Discard, Base{Survey: bytes.NewReader(index)})
		checkTree(t, src.Dir, want)
	})
}

func TestFileReplacedAfterTheScan(t *testing.T) {
	for name, replace := range map[string]func(dir string) error{
		"its directory by a link": func(dir string) error { return os.Symlink("../outside", dir) },
		"by a link": func(dir string) error {
			return errors.Join(os.Mkdir(dir, 0o700), os.Symlink("../../outside/f", dir+"/f"))
		},
		"by a pipe": func(dir string) error { return errors.Join(os.Mkdir(dir, 0o700), unix.Mkfifo(dir+"/f", 0o600)) },
	} {
		p := newPair(t, t.TempDir())
		p.write("dir/f", nil)
		r, err := openRoot(p.src.Dir)
		must(t, err)
		defer r.close()

		x := newIndex(0)
		_, err = scan(t.Context(), r, x)
		must(t, err, os.Rename(p.path("dir"), p.path("../outside")), replace(p.path("dir")))
		if _, err := r.openEntry(x.byPath["dir/f"], new(unix.Stat_t)); !isGone(err) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestIndexIsBounded(t *testing.T) {
	p := newPair(t, t.TempDir())
	p.write("a/b/c", nil)
	r, err := openRoot(p.src.Dir)
	must(t, err)
	defer r.close()

	x := newIndex(0)
	x.room = 3 * entryCost
	if _, err := scan(t.Context(), r, x); !errors.Is(err, errTooLarge) {
		t.Errorf("got %v", err)
	}
}
