package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// processScope selects the processes of a host or a whole lab. A process matches by network namespace, cgroup or
// environment marker. All three are needed: containers have their own namespaces, shims inherit their parent's
// cgroup, and only the marker finds processes in a deleted namespace.
type processScope struct {
	namespaces []uint64 // inodes
	cgroup     string   // includes descendants
	markers    []string // values of hostMarker; "" matches any
}

// processes returns the sorted PIDs of the live processes in the scope, excluding the current one.
func (s processScope) processes() ([]int, error) {
	found := map[int]bool{}
	trees, err := cgroupMounts()
	if err != nil {
		return nil, err
	}

	for _, t := range trees {
		for _, pid := range cgroupProcesses(filepath.Join(t, s.cgroup)) {
			found[pid] = true
		}
	}

	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}

	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || found[pid] {
			continue
		}

		found[pid] = s.inNamespaces(pid) || s.hasMarker(pid)
	}

	var pids []int
	for pid, inScope := range found {
		if inScope && pid > 1 && pid != os.Getpid() && isAlive(pid) {
			pids = append(pids, pid)
		}
	}

	slices.Sort(pids)
	return pids, nil
}

// inNamespaces reports whether any thread of the process is in one of the scope's namespaces. Checking the main
// thread is not enough, because a daemon may have moved it into a container's namespace.
func (s processScope) inNamespaces(pid int) bool {
	if len(s.namespaces) == 0 {
		return false
	}

	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/ns/net", pid))
	return slices.ContainsFunc(threads, func(path string) bool {
		var st syscall.Stat_t
		return syscall.Stat(path, &st) == nil && slices.Contains(s.namespaces, st.Ino)
	})
}

// hasMarker reports whether the process carries one of the scope's markers. It ignores other PID namespaces: a marked
// process there belongs to a different lab, such as one inside a container.
func (s processScope) hasMarker(pid int) bool {
	if len(s.markers) == 0 || !sameNamespace(pid, "pid") {
		return false
	}

	env, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	if err != nil {
		return false
	}

	for v := range bytes.SplitSeq(env, []byte{0}) {
		value, ok := strings.CutPrefix(string(v), hostMarker+"=")
		if ok && (slices.Contains(s.markers, value) || slices.Contains(s.markers, "")) {
			return true
		}
	}

	return false
}

// sameNamespace reports whether a process shares a namespace with the current one. kind is a name in /proc/PID/ns.
func sameNamespace(pid int, kind string) bool {
	theirs, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/%s", pid, kind))
	if err != nil {
		return false
	}

	ours, err := os.Readlink("/proc/self/ns/" + kind)
	return err == nil && ours == theirs
}

// isAlive reports whether a process is running. A zombie counts as alive while other threads are still exiting,
// because they keep its sockets open.
func isAlive(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return false
	}

	// Skip the parenthesized command name, which may contain any character; see proc_pid_stat(5).
	f := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	const state, threads = 0, 17 // field indexes after the name
	return len(f) > threads && (f[state] != "Z" && f[state] != "X" || f[state] == "Z" && f[threads] != "1")
}

// isDaemon reports whether a process looks like a host's daemon.
func isDaemon(pid int) bool {
	cmd, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	return err == nil && bytes.Contains(cmd, []byte("--config-file"))
}

// killAll sends SIGKILL to every process in the scope and waits until all are gone. Daemons are killed first, so that
// they cannot record the exit of their containers.
func killAll(ctx context.Context, s processScope) error {
	return Wait(ctx, "kill the processes of the lab", func(context.Context) error {
		pids, err := s.processes()
		if err != nil {
			return GiveUp(err)
		}

		slices.SortStableFunc(pids, func(a, b int) int {
			switch da, db := isDaemon(a), isDaemon(b); {
			case da && !db:
				return -1
			case db && !da:
				return 1
			}

			return 0
		})

		for _, pid := range pids {
			if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
				return GiveUp(fmt.Errorf("kill process %d: %w", pid, err))
			}
		}

		if len(pids) > 0 {
			thaw(s.cgroup)
			return fmt.Errorf("%d processes are still there, the first is %d", len(pids), pids[0])
		}

		return nil
	})
}

// thaw thaws a cgroup and its descendants. With cgroup v1, a frozen process outlasts SIGKILL until then, and a
// container is frozen while its volume is copied.
func thaw(cgroup string) {
	if cgroup == "" {
		return // that would be the whole machine
	}

	// Ignore errors: cgroups may disappear during the walk, and v2 has no such hierarchy.
	top := filepath.Join("/sys/fs/cgroup/freezer", cgroup)
	_ = filepath.WalkDir(top, func(path string, _ fs.DirEntry, _ error) error {
		if filepath.Base(path) == "freezer.state" {
			_ = os.WriteFile(path, []byte("THAWED"), 0)
		}
		return nil
	})
}

// cgroupMounts returns the mount points of the cgroup v1 and v2 hierarchies.
func cgroupMounts() ([]string, error) {
	var trees []string
	err := eachMount(func(point, kind string) {
		if (kind == "cgroup" || kind == "cgroup2") && !slices.Contains(trees, point) {
			trees = append(trees, point)
		}
	})
	return trees, err
}

// cgroupProcesses returns the PIDs in a cgroup and its descendants.
func cgroupProcesses(dir string) []int {
	var pids []int
	// Ignore errors: cgroups may disappear during the walk.
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return nil
		}

		procs, err := os.ReadFile(filepath.Join(path, "cgroup.procs"))
		if err != nil {
			return nil
		}

		for f := range strings.FieldsSeq(string(procs)) {
			if pid, err := strconv.Atoi(f); err == nil && pid > 0 {
				pids = append(pids, pid)
			}
		}

		return nil
	})
	return pids
}

// removeCgroups removes a cgroup and its descendants from every hierarchy. It retries until the kernel has released
// their processes.
func removeCgroups(ctx context.Context, cgroup string) error {
	trees, err := cgroupMounts()
	if err != nil {
		return err
	}

	for _, t := range trees {
		top := filepath.Join(t, cgroup)
		err := Wait(ctx, "remove cgroup "+top, func(context.Context) error {
			var dirs []string
			_ = filepath.WalkDir(top, func(path string, d fs.DirEntry, err error) error {
				if err == nil && d.IsDir() {
					dirs = append(dirs, path)
				}

				return nil
			})
			for _, d := range slices.Backward(dirs) {
				if err := syscall.Rmdir(d); err != nil && !errors.Is(err, syscall.ENOENT) {
					return &os.PathError{Op: "rmdir", Path: d, Err: err}
				}
			}

			return nil
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// eachMount calls fn with the mount point and file system type of every mount, oldest first.
func eachMount(fn func(point, kind string)) error {
	data, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return err
	}

	for line := range strings.Lines(string(data)) {
		// "36 35 98:0 /root /point rw,noatime shared:1 - ext3 /dev/root rw": proc_pid_mountinfo(5)
		before, after, ok := strings.Cut(line, " - ")
		fields, kind := strings.Fields(before), strings.Fields(after)
		if ok && len(fields) >= 5 && len(kind) > 0 {
			fn(unescape(fields[4]), kind[0])
		}
	}

	return nil
}

// unescape decodes the octal escapes in mountinfo.
var unescape = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace

// unmountBelow lazily unmounts everything at or under dirs, newest first.
func unmountBelow(dirs ...string) error {
	var points []string
	err := eachMount(func(point, _ string) {
		for _, d := range dirs {
			if point == d || strings.HasPrefix(point, d+"/") {
				points = append(points, point)
			}
		}
	})
	if err != nil {
		return err
	}

	for _, p := range slices.Backward(points) {
		err := syscall.Unmount(p, syscall.MNT_DETACH)
		if err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.ENOENT) {
			return &os.PathError{Op: "unmount", Path: p, Err: err}
		}
	}

	return nil
}
