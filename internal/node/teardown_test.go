package node

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/node/config"
)

// newFileTree returns a directory with files of these names. "NAME->TARGET" makes a link.
func newFileTree(t *testing.T, names ...string) string {
	top := t.TempDir()
	for _, name := range names {
		name, target, isLink := strings.Cut(name, "->")
		path := filepath.Join(top, name)
		err := os.MkdirAll(filepath.Dir(path), 0o755)
		if err == nil && isLink {
			err = os.Symlink(target, path)
		} else if err == nil {
			err = os.WriteFile(path, []byte("text"), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	return top
}

func TestPurgeKeepsWhatMayBeOthers(t *testing.T) {
	for configFile, wantKept := range map[string]bool{
		"/etc/shoal/daemon.json":    false,
		"/etc/docker/daemon.json":   true,
		"/linked/shoal/daemon.json": true,
	} {
		top := newFileTree(t,
			"data/file", "run/file", "etc/shoal/daemon.json", "etc/docker/daemon.json", "linked/shoal->../etc/docker")
		cfg := &config.Config{DataRoot: top + "/data", ExecRoot: top + "/run"}
		if err := clearRuntimeFiles(cfg); err != nil {
			t.Fatal(err)
		}
		if err := deleteData(cfg, top+configFile, io.Discard); err != nil {
			t.Fatal(err)
		}

		for path, want := range map[string]bool{configFile: wantKept, "/data/file": true, "/run/file": true} {
			if _, err := os.Stat(top + path); (err == nil) != want {
				t.Errorf("%s: got %v, want it to exist: %v", path, err, want)
			}
		}
	}

	link := newFileTree(t, "data->/") + "/data"
	if got := whyDataIsKept(&config.Config{DataRoot: link}); !strings.Contains(got, "link") {
		t.Errorf("a link as the data root: got %q", got)
	}
}

func TestAKilledEdgeLeavesNothingInAnotherExecRoot(t *testing.T) {
	top := newFileTree(t, "run/edge.sock", "run/edge.sock.counts1")
	if err := clearRuntimeFiles(&config.Config{DataRoot: top + "/data", ExecRoot: top + "/run"}); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(top + "/run"); err != nil || len(left) > 0 {
		t.Errorf("got %v, %v, want an empty folder", left, err)
	}
}

func TestOnlyVolumesOutsideTheDataRootAreCalledKept(t *testing.T) {
	root := newFileTree(t, "plain/file", "linked->/srv")
	for name, tt := range map[string]struct {
		volume volume.Stored
		want   bool
	}{
		"plain":            {volume.Stored{DataDir: root + "/plain"}, false},
		"damaged record":   {volume.Stored{DataDir: root + "/plain", Backed: true}, false},
		"link":             {volume.Stored{DataDir: root + "/linked/_data"}, true},
		"NFS":              {volume.Stored{Backed: true, Device: ":/export"}, true},
		"folder beside":    {volume.Stored{Backed: true, Device: root + "-files"}, true},
		"folder inside":    {volume.Stored{Backed: true, Device: root + "//plain"}, false},
		"folder of a link": {volume.Stored{Backed: true, Device: root + "/linked/files"}, true},
	} {
		if got := survivesPurge(tt.volume, &config.Config{DataRoot: root}); got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

func TestSharedProgramsAreNoHelpers(t *testing.T) {
	got := helperNames(&config.Config{
		Shim:      "/usr/bin/containerd-shim-runc-v2",
		Encrypter: "/usr/bin/wireguard-go",
		EdgePath:  "/opt/shoal-edge.debug",
	})
	if want := append(helperNames(&config.Config{}), "shoal-edge.debug"); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestASurveyNamesCopies(t *testing.T) {
	root := newFileTree(t, "engine/volumes/_copies/held/copy/data/table", "engine/volumes/_copies/own/notes.json")
	if s, err := SurveyHost(&config.Config{DataRoot: root}); err != nil || !slices.Equal(s.Copies, []string{"held"}) {
		t.Errorf("got %v, %v; want the copy of held", s.Copies, err)
	}
}

func TestALinkIntoTheDataRootSurvivesNoPurge(t *testing.T) {
	top := newFileTree(t, "shoal/uploads/file", "srv->shoal/uploads")
	if survivesPurge(volume.Stored{Backed: true, Device: top + "/srv"}, &config.Config{DataRoot: top + "/shoal"}) {
		t.Error("a volume whose device is a link into the data root is called kept")
	}
}
