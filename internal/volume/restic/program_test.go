package restic

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/volume/treecopy"
	"shoal.dev/shoal/test/need"
)

// hostsRestic is the machine's own, or "". On Debian 12 it is the oldest that Shoal takes.
var hostsRestic, _ = exec.LookPath("restic")

// TestMain has the tests use shoal-restic, if `make programs` has fetched it.
func TestMain(m *testing.M) {
	bin, _ := filepath.Abs("../../../bin")
	if carried, ok := release.Restic.FindIn(bin); ok {
		self, _ := os.Executable()
		_ = os.Symlink(carried, filepath.Join(filepath.Dir(self), release.Restic.FileName())) // it may be there
	}

	m.Run()
}

func TestFindProgram(t *testing.T) {
	const broken = "exit 127"
	for name, test := range map[string]struct{ carried, hosts, want string }{
		"the release's":      {"echo restic 0.18.0 compiled", "echo restic 0.19.1", "shoal-restic 0.18.0"},
		"an old C library":   {broken, "echo restic 0.14.0 compiled", "restic 0.14.0"},
		"and nothing else":   {broken, "", "(exit status 127), and restic is not installed: install restic 0.14"},
		"a plain build":      {"", "echo restic 1.0.0-dev", "restic 1.0.0-dev"},
		"none":               {"", "", "restic is not installed: on every node, install Shoal from a release"},
		"Ubuntu 22.04's":     {"", "echo restic 0.12.1 compiled", "restic 0.12.1 is too old: on every node"},
		"some other program": {"", "echo hello", "restic does not report its version"},
	} {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		for file, script := range map[string]string{"shoal-restic": test.carried, "restic": test.hosts} {
			if script != "" {
				must(t, os.WriteFile(filepath.Join(dir, file), []byte("#!/bin/sh\n"+script), 0o755))
			}
		}

		preferred, _ := release.Restic.FindIn(dir)
		p, err := findProgram(preferred)
		got := p.path + " " + p.version
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestProgressBeforeAnAnswerIsSkipped(t *testing.T) {
	path := filepath.Join(t.TempDir(), "restic")
	must(t, os.WriteFile(path, []byte("#!/bin/sh\necho '[0:00] 100.00%  1 / 1 snapshots'; echo '{\"N\":7}'"), 0o755))

	var got struct{ N int }
	r := &Repository{program: program{path: path}}
	if err := r.query(t.Context(), &got, "stats"); got.N != 7 {
		t.Errorf("got %+v, %v; want 7", got, err)
	}
}

// testDisk has a fixed room.
type testDisk struct {
	room int64
	full bool
}

func (d testDisk) Reserve(bytes int64) bool { return bytes <= d.room }
func (d testDisk) IsFull() bool             { return d.full }

// The backup of a node with the release's restic is also one for a node with the host's, and the reverse.
func TestHolesAndOlderNodes(t *testing.T) {
	r, ctx := openFolder(t), t.Context()
	if !r.program.isAtLeast(sparseVersion) || hostsRestic == "" {
		need.Missing(t, "run make prereqs programs")
	}

	const length, room = 40 << 20, 4 << 20
	tree := sampleTree(t)
	shell(t, tree, "echo head >image; truncate -s 40M image; echo tail >>image")
	manifest, err := NewManifest(ctx, tree)
	must(t, err)
	saveAndRestore := func(from, to *Repository, disk Disk) (id string, size int64) {
		id, err := from.Save(ctx, tree, cluster.Backup{VolumeID: "v", Size: 1 << 20}, Lifetime{}, nil)
		must(t, err)

		restored := emptyTree(t)
		must(t, to.Restore(ctx, id, restored, RestoreOptions{Disk: disk}))
		must(t, manifest.Compare(ctx, restored))
		size, err = treecopy.Size(ctx, restored)
		must(t, err)
		return id, size
	}

	older := *r
	older.program, err = probeProgram(hostsRestic)
	must(t, err)
	saveAndRestore(r, &older, nil)
	id, size := saveAndRestore(&older, r, testDisk{room: room})
	if size > room {
		t.Errorf("the restored tree takes %d bytes, want at most %d", size, room)
	}

	err = r.Restore(ctx, id, emptyTree(t), RestoreOptions{Disk: testDisk{room: room, full: true}})
	if noRoom, ok := errors.AsType[*RoomError](err); !ok || noRoom.Needs < length {
		t.Errorf("a disk that fills up: got %v, want that it takes up to %d bytes", err, length)
	}

	older.program.version = release.MinRestic
	wantError(t, older.Restore(ctx, id, emptyTree(t), RestoreOptions{Disk: testDisk{room: room}}), "fills the holes")
}
