package containerd

import (
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// The daemon's default runtime and settings apply unless a container overrides them.
func TestDefaults(t *testing.T) {
	fx := sharedFixture(t)
	own, err := exec.LookPath(testRunc)
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	script, calls := filepath.Join(dir, "wrapped runc"), filepath.Join(dir, "calls")
	if err := os.WriteFile(script, []byte("#!/bin/sh\nwhat=$1; shift\necho \"$what $*\" >> '"+calls+"'\nexec "+own+" \"$@\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}

	saved := fx.engine.cfg
	t.Cleanup(func() { fx.engine.cfg = saved })
	c := &fx.engine.cfg
	c.Runtimes, c.DefaultRuntime = map[string][]string{"wrapped": {script, "it's"}}, "wrapped"
	c.Defaults = &container.HostConfig{
		ShmSize:     1 << 20,
		DNS:         []netip.Addr{netip.MustParseAddr("192.0.2.7")},
		SecurityOpt: []string{"no-new-privileges=true"},
		Resources: container.Resources{Ulimits: []*container.Ulimit{{Name: "nofile", Soft: 77, Hard: 88}, {
			Name: "core",
			Soft: 1,
			Hard: 2,
		}}},
	}

	if err := c.Validate(); err != nil {
		t.Fatal(err)
	}

	if err := c.writeWrappers(); err != nil {
		t.Fatal(err)
	}

	ask := []string{"sh", "-c",
		"ulimit -n; grep NoNewPrivs /proc/self/status; df -k /dev/shm | tail -n 1 | tr -s ' ' | cut -d' ' -f2; grep -c 192.0.2.7 /etc/resolv.conf"}
	_, got := fx.runToExit(t, engine.Spec{Config: &container.Config{Cmd: ask}})
	if got != "77\nNoNewPrivs:\t1\n1024\n1\n" {
		t.Errorf("by default: %q", got)
	}

	if b, err := os.ReadFile(calls); err != nil || !strings.HasPrefix(string(b), "it's ") || !strings.Contains(string(b), " create ") {
		t.Errorf("the runtime was called with %q, %v", b, err)
	}

	if err := os.Remove(calls); err != nil {
		t.Fatal(err)
	}

	h := &container.HostConfig{
		Runtime:     "runc",
		ShmSize:     2 << 20,
		DNS:         []netip.Addr{netip.MustParseAddr("192.0.2.8")},
		SecurityOpt: []string{"no-new-privileges=false"},
		Resources:   container.Resources{Ulimits: []*container.Ulimit{{Name: "nofile", Soft: 66, Hard: 66}}},
	}

	if _, got := fx.runToExit(t, engine.Spec{
		Config:     &container.Config{Cmd: ask},
		HostConfig: h,
	}); got != "66\nNoNewPrivs:\t0\n2048\n0\n" {
		t.Errorf("by its own settings: %q", got)
	}

	if _, err := os.Stat(calls); !os.IsNotExist(err) {
		t.Errorf("the default runtime was called for runc: %v", err)
	}

	c.DefaultRuntime = "nobody"
	if err := c.Validate(); err == nil || err.Error() != "specified default runtime 'nobody' does not exist" {
		t.Error(err)
	}
}
