package doctor

import (
	"io/fs"
	"testing"
	"testing/fstest"
	"time"
)

func TestNeedsReboot(t *testing.T) {
	withKernel := func(release string, installedAt int64) fstest.MapFS {
		return fstest.MapFS{
			"proc/stat":               {Data: []byte("cpu 1 2\nbtime 1000\nprocesses 3\n")},
			"boot/vmlinuz-" + release: {},
			"lib/modules/" + release:  {Mode: fs.ModeDir, ModTime: time.Unix(installedAt, 0)},
		}
	}

	for _, tt := range []struct {
		name string
		root fstest.MapFS
		want bool
	}{
		{"no files", fstest.MapFS{}, false},
		{"Debian's marker", fstest.MapFS{"run/reboot-required": {}}, true},
		{"a newer kernel", withKernel("6.1.0-10-amd64", 2000), true},
		{"a newer kernel that was passed over", withKernel("6.1.0-10-amd64", 500), false},
		{"the running kernel", withKernel("6.1.0-9-amd64", 2000), false},
		{"an older kernel", withKernel("6.1.0-8-amd64", 2000), false},
	} {
		h := &Host{Root: tt.root, Release: "6.1.0-9-amd64"}
		if got := h.NeedsReboot(); got != tt.want {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}
