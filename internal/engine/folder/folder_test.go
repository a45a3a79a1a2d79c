package folder

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/lib/filelist"
)

// files has the content of each file, by path. A value that begins with "->" is a link.
type files map[string]string

type testingT interface {
	Helper()
	Fatalf(format string, args ...any)
	Context() context.Context
}

func check(t testingT, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}

func writeFiles(t testingT, dir string, all files) {
	t.Helper()
	for name, content := range all {
		file := filepath.Join(dir, name)
		check(t, os.MkdirAll(filepath.Dir(file), 0o755))
		if target, isLink := strings.CutPrefix(content, "->"); isLink {
			check(t, os.Symlink(target, file))
		} else {
			check(t, os.WriteFile(file, []byte(content), 0o644))
		}
	}
}

func readFiles(t testingT, dir string) files {
	t.Helper()
	all := files{}
	check(t, filepath.WalkDir(dir, func(file string, d fs.DirEntry, err error) error {
		name, _ := filepath.Rel(dir, file)
		if err != nil || d.IsDir() || strings.HasPrefix(name, barePrefix) {
			return ignoreMissing(err)
		}

		data, err := os.ReadFile(file)
		all[name] = string(data)
		if target, linkErr := os.Readlink(file); linkErr == nil {
			all[name], err = "->"+target, nil
		}
		return err
	}))
	return all
}

// fixture is a volume, and the images that deploys have made.
type fixture struct {
	t testingT
	*Folder
	scratch string
	// top is what containers mount.
	top string
}

func newFixture(t testingT, scratch string, isBare bool) *fixture {
	dir := filepath.Join(scratch, "volume")
	check(t, os.MkdirAll(dir, 0o755))

	f, err := Open(dir, isBare)
	check(t, err)
	return &fixture{t, f, scratch, filepath.Join(dir, f.locate("."))}
}

// pack makes the image of a version, whose files Git tracks. edit may change its list.
func (x *fixture) pack(version string, all files, edit func(*filelist.Delivery)) filelist.Delivery {
	dir := filepath.Join(x.scratch, version)
	check(x.t, os.MkdirAll(filepath.Join(dir, "top"), 0o755))
	writeFiles(x.t, filepath.Join(dir, "top"), all)

	root, err := os.OpenRoot(dir)
	check(x.t, err)
	defer root.Close()

	d, _, err := readDelivery(x.t.Context(), origin{root: root, top: "top"})
	check(x.t, err)
	if edit != nil {
		edit(&d)
	}

	var list bytes.Buffer
	check(x.t, filelist.Encode(&list, d))
	check(x.t, root.WriteFile(filelist.DeliveryName, list.Bytes(), 0o600))
	return d
}

func (x *fixture) deliverAt(ctx context.Context, version, subpath string) ([]string, error) {
	mount := func(use func(dir, top string) error) error { return use(filepath.Join(x.scratch, version), "top") }
	return x.Deliver(ctx, Source{version, subpath, mount}, Options{IsDeploy: true})
}

func (x *fixture) deploy(version string, all files) error {
	x.pack(version, all, nil)
	_, err := x.deliverAt(x.t.Context(), version, ".")
	return err
}

func (x *fixture) rollBack(version string) []string {
	x.t.Helper()
	left, err := x.deliverAt(x.t.Context(), version, ".")
	check(x.t, err)
	return left
}

func (x *fixture) want(want files) {
	x.t.Helper()
	if got := readFiles(x.t, x.top); !maps.Equal(got, want) {
		x.t.Fatalf("got the files %q, want %q", got, want)
	}
}

func TestOnlyAFolderWithoutAVersionGetsAnOutdatedOne(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	x.pack("1", files{"a": "1"}, nil)
	deliverOutdated := func() {
		mount := func(use func(dir, top string) error) error { return use(filepath.Join(x.scratch, "1"), "top") }
		_, err := x.Deliver(t.Context(), Source{"1", ".", mount}, Options{IsOutdated: true})
		check(t, err)
	}

	deliverOutdated()
	x.want(files{"a": "1"})

	check(t, x.deploy("2", files{"a": "2"}))
	deliverOutdated()
	x.want(files{"a": "2"})
}

func TestADeployStopsForAContainersWork(t *testing.T) {
	for name, c := range map[string]struct {
		work   files // "" deletes
		deploy files
		reason string
	}{
		"changed":          {files{"a": "theirs"}, files{"a": "2", "b": "2"}, "a was changed by a container"},
		"changed and gone": {files{"a": "theirs"}, files{"b": "2"}, "a was changed by a container"},
		"made":             {files{"c": "theirs"}, files{"a": "2", "c": "2"}, "c was made by a container"},
		"deleted":          {files{"a": ""}, files{"a": "2", "b": "2"}, "a was deleted by a container"},
		"a journal":        {files{"a-wal": "theirs"}, files{"a": "2", "b": "2"}, "a belongs with a-wal"},
		"a database":       {files{"a": "theirs"}, files{"a": "1", "a-wal": "2"}, "a-wal belongs with a,"},
		"a link":           {files{"d": "->.."}, files{"a": "2", "d/record": "2"}, "d was made by a container"},
	} {
		t.Run(name, func(t *testing.T) {
			x := newFixture(t, t.TempDir(), false)
			check(t, x.deploy("1", files{"a": "1", "b": "1"}))
			writeFiles(t, x.top, c.work)
			if content, ok := c.work["a"]; ok && content == "" {
				check(t, os.Remove(filepath.Join(x.top, "a")))
			}

			before := readFiles(t, x.top)
			if err := x.deploy("2", c.deploy); !errors.Is(err, ErrConflict) || !strings.Contains(err.Error(), c.reason) {
				t.Errorf("got %v, want a conflict with %q", err, c.reason)
			}
			x.want(before)
		})
	}
}

func TestADeployStopsForAFileThatIsOpenForWriting(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	check(t, x.deploy("1", files{"a": "1"}))

	file, err := os.OpenFile(filepath.Join(x.top, "a"), os.O_WRONLY, 0)
	check(t, err)
	if err := x.deploy("2", files{"a": "2"}); !errors.Is(err, ErrConflict) {
		t.Errorf("got %v, want a conflict", err)
	}

	check(t, file.Close())
	check(t, x.deploy("3", files{"a": "2"}))
}

func TestAFileThatGitLacksIsNotDeleted(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	x.pack("1", files{"a": "1", "rows": "1"}, func(d *filelist.Delivery) {
		for i := range d.Entries {
			d.Entries[i].IsTracked = false
		}
	})
	x.rollBack("1")

	if err := x.deploy("2", files{"a": "2"}); !errors.Is(err, ErrConflict) {
		t.Errorf("got %v, want a conflict", err)
	}

	x.pack("3", files{"a": "3"}, func(d *filelist.Delivery) { d.Kept = []string{"rows"} })
	x.rollBack("3")
	x.want(files{"a": "3", "rows": "1"})
}

func TestARollbackSetsImportedFilesAside(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	check(t, x.deploy("1", files{}))
	x.pack("2", files{"upload": "only"}, func(d *filelist.Delivery) { d.Entries[1].IsTracked = false })
	x.rollBack("2")
	x.rollBack("1")
	x.want(files{})

	state, err := x.Answer(t.Context(), filelist.Query{Lists: []string{"upload"}, IsOfSetAside: true})
	if check(t, err); len(state.Tree) != 1 {
		t.Errorf("got %v set aside, want the upload", state.Tree)
	}
}

func TestOnlyAPushReplacesAContainersFile(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	check(t, x.deploy("1", files{"users": "admin"}))
	writeFiles(t, x.top, files{"users": "ann"})

	// The user pulls, and then stashes the file, edits it, deploys it, and stashes and edits it again.
	pull := x.pull(files{"users": "ann"})
	for i, c := range []struct {
		content   string
		isRefused bool
	}{{"admin", false}, {"ann bob", true}, {"ann", false}, {"admin", true}, {"ann bob", true}} {
		x.pack(fmt.Sprint("pulled", i), files{"users": c.content}, pull)
		_, err := x.deliverAt(t.Context(), fmt.Sprint("pulled", i), ".")
		if errors.Is(err, ErrConflict) != c.isRefused {
			t.Errorf("deploy %d: got %v, want a conflict: %t", i, err, c.isRefused)
		}
		x.want(files{"users": "ann"})
	}

	x.push(files{"users": "ann cy"})
	check(t, x.deploy("2", files{"users": "ann bob"}))
	x.want(files{"users": "ann bob"})

	if err := x.deploy("3", files{"users": "admin", "other": "3"}); !errors.Is(err, ErrConflict) {
		t.Errorf("from an old clone: got %v, want a conflict", err)
	}

	// A rollback takes back what deploys have done, and ends at the pushed version.
	check(t, x.deploy("4", files{"users": "typo"}))
	x.rollBack("2")
	x.want(files{"users": "ann bob"})
	x.rollBack("1")
	x.want(files{"users": "ann cy"})
	check(t, x.deploy("5", files{"users": "ann cy dan"}))
}

func (x *fixture) push(all files) {
	var d filelist.Delivery
	for name, content := range all {
		check(x.t, x.Receive(x.t.Context(), bytes.NewReader(upload(x.t, name, content, 0))))
		e := filelist.Entry{Path: name, Content: hash(content), Size: int64(len(content)), Mode: 0o644}
		d.Entries = append(d.Entries, e)
	}
	check(x.t, x.Push(x.t.Context(), d))
}

func hash(content string) filelist.Content {
	sum := sha256.Sum256([]byte(content))
	return filelist.File(sum[:])
}

// pull returns an edit for the deliveries of a clone that has pulled these files just now.
func (x *fixture) pull(all files) func(*filelist.Delivery) {
	state, err := x.Answer(x.t.Context(), filelist.Query{WantsBase: true})
	check(x.t, err)

	pulled := map[string]filelist.Content{}
	for name, content := range all {
		pulled[name] = hash(content)
	}
	return func(d *filelist.Delivery) { d.Pulled, d.HasPredecessor = pulled, len(state.Base) > 0 }
}

func TestNoDeployOrRollbackWritesWhatWasPulled(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	check(t, x.deploy("1", files{"signup": "off"}))

	// A container has made these, and has taken both back after the pull.
	pulled := files{"signup": "on", "ref": "monday"}
	edit := x.pull(pulled)
	for _, version := range []string{"2", "1", "3", "2", "4"} {
		if version != "1" {
			x.pack(version, pulled, edit)
		}
		x.rollBack(version)
		x.want(files{"signup": "off"})
	}
}

func TestARestoredFolderDoesNotGetPulledFiles(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	check(t, x.deploy("1", files{"table": "rows"}))
	backup := readFiles(t, x.volume.Name())

	for _, version := range []string{"2", "3"} {
		pulled := files{"table": "none " + version, "log": version}
		writeFiles(t, x.top, pulled)
		x.pack(version, pulled, x.pull(pulled))
		x.rollBack(version)
	}

	check(t, os.RemoveAll(x.top))
	writeFiles(t, x.volume.Name(), backup)
	x.rollBack("3")
	x.want(files{"table": "rows"})
}

func TestOnlyANewFolderGetsPulledFiles(t *testing.T) {
	old, pulled := newFixture(t, t.TempDir(), true), files{"conf": "theirs"}
	old.pack("1", pulled, old.pull(pulled))
	old.rollBack("1")
	old.want(files{})

	x := newFixture(t, t.TempDir(), true)
	x.pack("2", pulled, old.pull(pulled))
	x.rollBack("2")
	x.want(pulled)
}

func TestNoRollbackUndoesAPush(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	check(t, x.deploy("1", files{"conf": "1", "users": "ann bob"}))

	x.push(files{"upload": "new", "users": "ann"})
	check(t, x.deploy("2", files{"conf": "2", "users": "ann"}))

	if left := x.rollBack("1"); !slices.Equal(left, []string{"users"}) {
		t.Errorf("the rollback names %q, want users", left)
	}
	x.want(files{"conf": "1", "upload": "new", "users": "ann"})
}

func TestEachMountedPathHasItsOwnVersion(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	withoutConf := func(d *filelist.Delivery) { d.Kept = []string{"conf"} }
	x.pack("1", files{"a": "1"}, withoutConf)
	x.pack("2", files{"a": "2"}, withoutConf)
	x.pack("conf", files{"b": "1"}, nil)

	_, err := x.deliverAt(t.Context(), "conf", "conf")
	check(t, err)
	for _, version := range []string{"1", "2", "1"} {
		x.rollBack(version)
		x.want(files{"a": version, "conf/b": "1"})
	}
}

func TestAFileReplacesTheFolderOfItsMissingPath(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	check(t, x.Prepare(t.Context(), "acme.json", filelist.Owner{}))
	check(t, x.deploy("1", files{"acme.json": "{}"}))
	x.want(files{"acme.json": "{}"})
}

func TestAMountedFileKeepsItsInode(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	x.Mounted = []string{"files/a"}
	check(t, x.deploy("1", files{"a": "a long first version"}))

	mounted, err := os.Open(filepath.Join(x.top, "a"))
	check(t, err)
	defer mounted.Close()

	check(t, x.deploy("2", files{"a": "2"}))
	if got, _ := io.ReadAll(mounted); string(got) != "2" {
		t.Errorf("a running container sees %q, want 2", got)
	}
}

// upload returns the archive with a file's content from an offset on.
func upload(t testingT, name, content string, offset int) []byte {
	var archive bytes.Buffer
	sum, w := sha256.Sum256([]byte(content)), tar.NewWriter(&archive)
	check(t, w.WriteHeader(&tar.Header{Name: name, Size: int64(len(content) - offset), PAXRecords: map[string]string{
		filelist.RecordSum:    hex.EncodeToString(sum[:16]),
		filelist.RecordOffset: fmt.Sprint(offset),
	}}))

	_, err := io.WriteString(w, content[offset:])
	check(t, errors.Join(err, w.Close()))
	return archive.Bytes()
}

func TestAnInterruptedUploadContinues(t *testing.T) {
	x, content := newFixture(t, t.TempDir(), false), strings.Repeat("row\n", 5000)
	d := x.pack("1", files{"rows": content}, nil)
	check(t, os.Remove(filepath.Join(x.scratch, "1/top/rows"))) // the image of a large folder has only the list
	if _, err := x.deliverAt(t.Context(), "1", "."); !errors.Is(err, ErrInvalid) {
		t.Fatalf("without the content: got %v, want an error", err)
	}

	cut := io.MultiReader(bytes.NewReader(upload(t, "rows", content, 0)[:9000]), iotest.ErrReader(io.ErrClosedPipe))
	if err := x.Receive(t.Context(), cut); err == nil {
		t.Fatal("got no error for a part of an archive")
	}

	state, err := x.Answer(t.Context(), filelist.Query{Probes: d.Entries[1:]})
	if check(t, err); state.Received[0] < 7000 {
		t.Fatalf("the node has kept %d bytes, want at least 7000", state.Received[0])
	}

	check(t, x.Receive(t.Context(), bytes.NewReader(upload(t, "rows", content, int(state.Received[0])))))
	x.rollBack("1")
	check(t, x.deploy("2", files{"rows": "2"}))
	x.rollBack("1")
	x.want(files{"rows": content})
}

func TestAPushSetsAside(t *testing.T) {
	x := newFixture(t, t.TempDir(), true)
	writeFiles(t, x.top, files{"db": "theirs", "db-wal": "their latest", "other": "theirs"})
	d := x.pack("1", files{"db": "mine"}, nil)

	check(t, x.Receive(t.Context(), bytes.NewReader(upload(t, "db", "mine", 0))))
	check(t, x.Push(t.Context(), filelist.Delivery{Entries: d.Entries[1:]}))
	x.rollBack("1")
	x.want(files{"db": "mine", "other": "theirs"})

	var archive bytes.Buffer
	check(t, x.Send(t.Context(), &archive, []string{"db", "db-wal", "other"}, true))
	got := files{}
	for r := tar.NewReader(&archive); ; {
		header, err := r.Next()
		if err != nil {
			break
		}
		content, _ := io.ReadAll(r)
		got[header.Name] = string(content)
	}
	if want := (files{"db": "theirs", "db-wal": "their latest"}); !maps.Equal(got, want) {
		t.Errorf("got %q set aside, want %q", got, want)
	}
}

func TestAPushKeepsItsOwnJournal(t *testing.T) {
	x := newFixture(t, t.TempDir(), false)
	writeFiles(t, x.top, files{"db": "theirs", "db-wal": "their latest", "db-shm": "equal"})

	pushed := files{"db": "mine", "db-wal": "my latest"}
	for name, content := range pushed {
		check(t, x.Receive(t.Context(), bytes.NewReader(upload(t, name, content, 0))))
	}

	d := filelist.Delivery{Entries: x.pack("push", pushed, nil).Entries[1:], Equal: []filelist.Entry{{Path: "db-shm"}}}
	check(t, x.Push(t.Context(), d))
	x.want(files{"db": "mine", "db-wal": "my latest", "db-shm": "equal"})
}

func TestNoRequestLeavesTheFolder(t *testing.T) {
	x := newFixture(t, t.TempDir(), true)
	writeFiles(t, x.scratch, files{"secret": "the host's"})
	writeFiles(t, x.top, files{"out": "->" + x.scratch, "up": "->.."})

	for _, name := range []string{"../secret", "/etc/passwd", "out/secret", "up/secret", ".shoal-record"} {
		var archive bytes.Buffer
		_ = x.Send(t.Context(), &archive, []string{name}, false)
		state, _ := x.Answer(t.Context(), filelist.Query{Lists: []string{name}})
		_ = x.Push(t.Context(), filelist.Delivery{Entries: []filelist.Entry{{Path: name}}})

		if strings.Contains(archive.String(), "the host's") || len(state.Tree) > 0 {
			t.Errorf("%s: got %q and %v, want nothing", name, archive.String(), state.Tree)
		}
	}

	_, err := os.Stat(filepath.Join(x.scratch, "secret"))
	check(t, err)
}

// countdown is a context that ends after some questions, as if the power failed then.
type countdown struct {
	context.Context
	left *int
	end  context.CancelFunc
}

func (c countdown) Err() error {
	if *c.left--; *c.left < 0 {
		c.end()
	}
	return c.Context.Err()
}

// Whatever users deploy, take back or interrupt, a container's write stays, and all other files are as last delivered.
func TestHistories(t *testing.T) {
	names := []string{"a", "b", "d/a", "d/b", "d/e/a"}
	rapid.Check(t, func(rt *rapid.T) {
		x := newFixture(rt, t.TempDir(), rapid.Bool().Draw(rt, "isBare"))
		defer x.Close()

		var history []files
		current, written := files{}, files{}
		want := func() files {
			all := maps.Clone(current)
			maps.Copy(all, written)
			return all
		}

		rt.Repeat(map[string]func(*rapid.T){
			"write": func(rt *rapid.T) {
				name := rapid.SampledFrom(names).Draw(rt, "name")
				written[name] = "theirs"
				writeFiles(rt, x.top, files{name: "theirs"})
			},
			"deploy": func(rt *rapid.T) {
				next := rapid.MapOf(rapid.SampledFrom(names), rapid.SampledFrom([]string{"1", "2"})).Draw(rt, "files")
				version := fmt.Sprint(len(history), path.Base(t.TempDir()))
				x.pack(version, next, nil)

				ctx, end := context.WithCancel(rt.Context())
				defer end()

				// The revision before starts again after a failure.
				_, err := x.deliverAt(countdown{ctx, new(rapid.IntRange(0, 30).Draw(rt, "steps")), end}, version, ".")
				if err == nil {
					current, history = next, append(history, files{"": version})
					maps.Copy(history[len(history)-1], next)
					return
				}
				if len(history) == 0 {
					check(rt, x.deploy("empty"+version, files{}))
					return
				}

				last := history[len(history)-1]
				x.rollBack(last[""])
			},
			"roll back": func(rt *rapid.T) {
				if len(history) == 0 {
					rt.Skip()
				}

				earlier := rapid.SampledFrom(history).Draw(rt, "revision")
				x.rollBack(earlier[""])
				current, history = maps.Clone(earlier), append(history, earlier)
				delete(current, "")
			},
			"": func(*rapid.T) { x.want(want()) },
		})
	})
}
