package containerd

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/snapshots"
)

// checkLeaks fails the test if the engine holds more host resources after its cleanup than now. Call it first.
func (fx *fixture) checkLeaks(t *testing.T) {
	t.Helper()
	before := fx.countResources(t)
	t.Cleanup(func() {
		var more []string
		ok := poll(time.Minute, func() bool {
			more = nil
			for what, n := range fx.countResources(t) {
				if n > before[what] {
					more = append(more, fmt.Sprintf("%s: %d, were %d", what, n, before[what]))
				}
			}

			return len(more) == 0
		})
		if !ok {
			t.Errorf("left behind: %s", strings.Join(more, "; "))
		}
	})
}

// countResources counts the host resources of the fixture's engine.
func (fx *fixture) countResources(t *testing.T) map[string]int {
	t.Helper()
	n := map[string]int{"containers": len(fx.engine.ledger.All()), "goroutines": countGoroutines()}
	mounts, _ := os.ReadFile("/proc/self/mounts")
	n["mounts"] = strings.Count(string(mounts), " "+fx.dir+"/")
	namespaces, _ := os.ReadDir(filepath.Join(fx.dir, "netns"))
	n["network namespaces"] = len(namespaces)
	for _, cgroup := range listCgroups(fx.dir) {
		if !strings.HasSuffix(cgroup, cgroupParent(fx.dir)) {
			n["cgroups"]++
		}
	}

	err := fx.engine.snapshots.Walk(fx.engine.withNamespace(context.Background()),
		func(context.Context, snapshots.Info) error {
			n["snapshots"]++
			return nil
		})
	if err != nil {
		t.Fatal(err)
	}

	_ = filepath.WalkDir(filepath.Join(fx.dir, "st"), func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return nil // removed meanwhile
		}

		switch d.Type() {
		case fs.ModeNamedPipe:
			n["FIFOs"]++
		case fs.ModeSocket:
			if !strings.HasPrefix(d.Name(), "shim-") {
				n["sockets"]++
			}
		}

		return nil
	})

	for _, dir := range []string{"root/containers", "st/runc/*", "st/crun/*",
		"st/containerd/*.task/*", "st/shm", "st/m"} {
		found, _ := filepath.Glob(filepath.Join(fx.dir, dir, "[^.]*"))
		n["directories in "+dir] = len(found)
	}

	for _, pid := range fx.processes("") {
		if !fx.isPooledShim(pid) {
			n["processes"]++
		}
	}

	return n
}

// isPooledShim reports whether pid is a shim that waits for more containers. Its last argument then names a socket.
func (fx *fixture) isPooledShim(pid int) bool {
	line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	_, name, _ := strings.Cut(strings.TrimRight(string(line), "\x00"), "\x00shim-")
	_, err := os.Stat(filepath.Join(fx.dir, "st/s", "shim-"+name))
	return err == nil
}

// countGoroutines counts goroutines, except the ones waiting for a shim's exit or events.
func countGoroutines() (n int) {
	buf := make([]byte, 4<<20)
	for stack := range strings.SplitSeq(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
		if !strings.Contains(stack, "shims.reapProcess") && !strings.Contains(stack, "ttrpc.(*serverConn).run") {
			n++
		}
	}
	return n
}

// processes returns the fixture's container and shim processes whose command line contains word.
func (fx *fixture) processes(word string) (pids []int) {
	procs, _ := filepath.Glob("/proc/[0-9]*")
	for _, p := range procs {
		exe, _ := os.Readlink(filepath.Join(p, "exe"))
		cg, _ := os.ReadFile(filepath.Join(p, "cgroup"))
		if !strings.HasPrefix(exe, fx.dir+"/shim") && !strings.Contains(string(cg), ":"+cgroupParent(fx.dir)+"/") {
			continue
		}

		if line, _ := os.ReadFile(filepath.Join(p, "cmdline")); strings.Contains(string(line), word) {
			pid, _ := strconv.Atoi(filepath.Base(p))
			pids = append(pids, pid)
		}
	}

	return pids
}
