//go:build debian

package main

import (
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

// The engine's tests freeze containers on the host's cgroups, which may be v1; see test/debian/volumes.sh.
func TestFreezerOnCgroup2(t *testing.T) {
	dir, err := os.MkdirTemp("/sys/fs/cgroup", "freezer")
	cmd := exec.CommandContext(t.Context(), "sleep", "600")
	if err != nil || cmd.Start() != nil {
		t.Fatal(err)
	}
	defer os.Remove(dir)

	pid := cmd.Process.Pid
	if c := findOwnCgroup(pid, "freezer"); c.dir != "" {
		t.Fatalf("found the shim's own cgroup, %s", c.dir)
	}
	if err := os.WriteFile(dir+"/cgroup.procs", []byte(strconv.Itoa(pid)), 0); err != nil {
		t.Fatal(err)
	}

	f := newFreezer(findOwnCgroup(pid, "freezer"), shimdata.Uptime)
	if err := f.freeze(t.Context(), f.now()+time.Minute); err != nil || f.thaw() != nil || f.cgroup.isFrozen() {
		t.Fatalf("a freeze and its thaw: %v", err)
	}

	_ = f.setLease("db", f.now())
	f.end()
	if cmd.Wait() == nil {
		t.Error("the process was not killed")
	}
}
