package ocispec

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/ledger"
)

func TestAddInit(t *testing.T) {
	file := filepath.Join(t.TempDir(), "init")
	if err := os.WriteFile(file, nil, 0o755); err != nil {
		t.Fatal(err)
	}

	yes, no := true, false
	for _, tc := range []struct {
		name string
		cfg  Builder
		host container.HostConfig
		want bool
		err  string
	}{
		{"not asked for", Builder{InitPath: file}, container.HostConfig{}, false, ""},
		{"asked for", Builder{InitPath: file}, container.HostConfig{Init: &yes}, true, ""},
		{"the daemon's default", Builder{InitPath: file, Init: true}, container.HostConfig{}, true, ""},
		{"not although it is the default", Builder{InitPath: file, Init: true},
			container.HostConfig{Init: &no}, false, ""},
		{"in the host's PID namespace", Builder{InitPath: file},
			container.HostConfig{Init: &yes, PidMode: "host"}, false, ""},
		{"in another's PID namespace", Builder{InitPath: file}, container.HostConfig{
			Init:    &yes,
			PidMode: "container:x",
		}, false, ""},
		{"not there", Builder{InitPath: file + "x"}, container.HostConfig{Init: &yes}, false, "install shoal-init"},
		{"a directory", Builder{InitPath: filepath.Dir(file)}, container.HostConfig{Init: &yes},
			false, "install shoal-init"},
		{"not there and not asked for", Builder{}, container.HostConfig{}, false, ""},
	} {
		s := &specs.Spec{Process: &specs.Process{Args: []string{"a", "b"}}}
		err := tc.cfg.addInit(&ledger.Container{HostConfig: &tc.host}, s)
		if tc.err != "" {
			if err == nil || !strings.Contains(err.Error(), tc.err) {
				t.Errorf("%s: %v", tc.name, err)
			}

			continue
		}

		want := []string{"a", "b"}
		if tc.want {
			want = []string{"/sbin/docker-init", "--", "a", "b"}
		}

		if d := cmp.Diff(want, s.Process.Args); d != "" || err != nil || (len(s.Mounts) == 1) != tc.want {
			t.Errorf("%s: %v, %v\n%s", tc.name, err, s.Mounts, d)
		}
	}
}
