package crun

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

// makeLayer returns a directory with the entries, which are LINK>TARGET or DIRECTORY=MODE.
func makeLayer(t *testing.T, entries string) string {
	t.Helper()
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}

	layer := t.TempDir()
	for entry := range strings.FieldsSeq(entries) {
		if link, target, ok := strings.Cut(entry, ">"); ok {
			check(os.MkdirAll(filepath.Join(layer, filepath.Dir(link)), 0o700))
			check(os.Symlink(target, filepath.Join(layer, link)))
			continue
		}

		dir, octal, _ := strings.Cut(entry, "=")
		mode, err := strconv.ParseUint(octal, 8, 32)
		check(err)
		check(os.MkdirAll(filepath.Join(layer, dir), 0o700))
		check(unix.Chmod(filepath.Join(layer, dir), uint32(mode)))
	}
	return layer
}

func TestSetTmpfsModes(t *testing.T) {
	for name, test := range map[string]struct{ upper, lower, paths, want string }{
		"no directory":              {"", "", "/cache", "mode=1777"},
		"a lower layer":             {"a=700", "a/b=1750", "/a/b", "mode=1750"},
		"the topmost layer":         {"a=711", "a=755", "/a", "mode=711"},
		"a link to another layer":   {"run=755", "var/run>../run", "/var/run", "mode=755"},
		"a directory over a link":   {"a=755", "a>b b/c=700", "/a/c", "mode=1777"},
		"a directory under a tmpfs": {"", "run/lock=700", "/run /run/lock", "mode=1777"},
		"a link to /dev":            {"a>/dev", "", "/a", ""},
	} {
		var mounts []specs.Mount
		for path := range strings.FieldsSeq(test.paths) {
			mounts = append(mounts, specs.Mount{Type: "tmpfs", Destination: path})
		}

		SetTmpfsModes(mounts, []string{makeLayer(t, test.upper), makeLayer(t, test.lower)})
		if got := strings.Join(mounts[len(mounts)-1].Options, ","); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
