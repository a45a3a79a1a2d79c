package crun

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/runtime-spec/specs-go"
)

func TestCheckMountPoints(t *testing.T) {
	for name, test := range map[string]struct {
		links, binds string // NAME>TARGET, and destinations
		ok           bool
	}{
		"an empty image":          {"", "/data /etc/hosts /dev/shm", true},
		"a distribution's links":  {"var/run>../run sbin>/usr/sbin dev/shm>/run/shm", "/var/run/a /sbin/init", true},
		"/dev is a link":          {"dev>/tmp", "", false},
		"/proc is a link":         {"proc>data", "", false},
		"a link to /dev":          {"data>/dev", "/data", false},
		"links into /proc":        {"a/b>../../../c c>proc/sys", "/a/b/net", false},
		"a link through /proc":    {"data>/proc/self/cwd/../../../x", "/data", false},
		"a link to the root":      {"data>..", "/data", false},
		"a loop":                  {"a>b b>a", "/a", false},
		"a bind in /dev":          {"", "/dev/pts", false},
		"a bind in /sys":          {"", "/sys/fs", false},
		"a way out of /dev":       {"data>/dev", "/dev/../data", false},
		"a bind in a volume":      {"", "/data /data/sub", false},
		"a link through a volume": {"other>data/x/../../y", "/data /other", false},
	} {
		rootfs := t.TempDir()
		for link := range strings.FieldsSeq(test.links) {
			from, to, _ := strings.Cut(link, ">")
			from = filepath.Join(rootfs, from)
			if err := errors.Join(os.MkdirAll(filepath.Dir(from), 0o700), os.Symlink(to, from)); err != nil {
				t.Fatal(err)
			}
		}

		mounts := []specs.Mount{{Destination: "/proc"}, {Destination: "/dev"}, {Destination: "/dev/shm"}}
		for bind := range strings.FieldsSeq(test.binds) {
			mounts = append(mounts, specs.Mount{Destination: bind, Options: []string{"rbind"}})
		}

		if err := CheckMountPoints(rootfs, mounts); (err == nil) != test.ok {
			t.Errorf("%s: got %v, want it accepted: %t", name, err, test.ok)
		}
	}
}

func TestATmpfsHidesTheImagesLinks(t *testing.T) {
	// In the image, /data leads to /a/dev. With an empty /run, it leads to /dev.
	rootfs := makeLayer(t, "run/link>/a/b/c data>/run/link/../../dev")
	bind := specs.Mount{Destination: "/data", Options: []string{"rbind"}}
	if err := CheckMountPoints(rootfs, []specs.Mount{bind}); err != nil {
		t.Errorf("without a tmpfs: %v", err)
	}
	if CheckMountPoints(rootfs, []specs.Mount{{Type: "tmpfs", Destination: "/run"}, bind}) == nil {
		t.Error("a bind that covers /dev was accepted")
	}

	for _, path := range []string{"/", "/proc/sys", "/sys/fs/cgroup", "/dev/pts"} {
		if CheckMountPoints(rootfs, []specs.Mount{{Type: "tmpfs", Destination: path}}) == nil {
			t.Errorf("a tmpfs at %s was accepted", path)
		}
	}
}
