package sweep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const cgroupRoot = "/sys/fs/cgroup"

// Cgroup holds the directories of one cgroup: one for each hierarchy.
type Cgroup []string

// Cgroups holds all cgroups of the host by their last name.
type Cgroups map[string]Cgroup

// ListCgroups reads the names of the host's cgroups.
func ListCgroups() Cgroups {
	all := Cgroups{}
	for _, dir := range (Cgroup{cgroupRoot}).tree() {
		all[filepath.Base(dir)] = append(all[filepath.Base(dir)], dir)
	}

	return all
}

// Named returns the cgroup that has one of the names, wherever it is. The names must be unique on the host.
func (all Cgroups) Named(names ...string) (g Cgroup) {
	for _, name := range names {
		g = append(g, all[name]...)
	}
	return g
}

// CgroupAt returns the cgroup with a path from the root, such as /shoal.
func CgroupAt(path string) Cgroup {
	unified, _ := filepath.Glob(filepath.Join(cgroupRoot, path)) // a malformed pattern matches nothing
	v1, _ := filepath.Glob(filepath.Join(cgroupRoot, "*", path))
	if _, err := os.Stat(filepath.Join(cgroupRoot, "cgroup.controllers")); err == nil {
		return unified
	}
	return v1
}

// tree returns the directories of g and of the cgroups in it, parents first.
func (g Cgroup) tree() (dirs []string) {
	for _, top := range g {
		_ = filepath.WalkDir(top, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				dirs = append(dirs, path)
			}
			return nil // cgroups come and go
		})
	}

	return dirs
}

// Processes returns the processes in g and below it, the oldest first.
func (g Cgroup) Processes() []Process {
	var all []Process
	for _, dir := range g.tree() {
		pids, _ := os.ReadFile(filepath.Join(dir, "cgroup.procs")) // it may be gone
		for field := range strings.FieldsSeq(string(pids)) {
			pid, _ := strconv.Atoi(field)
			if p, ok := readProcess(pid); ok {
				all = append(all, p)
			}
		}
	}

	slices.SortFunc(all, func(a, b Process) int { return cmp.Or(cmp.Compare(a.started, b.started), a.pid-b.pid) })
	return slices.Compact(all)
}

// Thaw lets frozen processes run.
func (g Cgroup) Thaw() {
	for _, dir := range g.tree() {
		for name, value := range map[string]string{"cgroup.freeze": "0", "freezer.state": "THAWED"} {
			if f, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY, 0); err == nil { // it has at most one
				_, _ = f.WriteString(value)
				f.Close()
			}
		}
	}
}

// Stop ends the container in g as `shoal stop` does: its main process gets the signal, and whatever is left when that
// has ended, or after grace, is killed. inTime reports whether the main process ended by itself.
func (g Cgroup) Stop(ctx context.Context, signal unix.Signal, grace time.Duration) (inTime bool, err error) {
	processes := g.Processes()
	if len(processes) == 0 {
		return true, nil
	}

	main := processes[0]
	main.signal(signal)
	err = poll(ctx, grace, func() bool { return !main.isRunning() })
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return false, err
	}

	return err == nil, killAll(ctx, func() []Process {
		left := g.Processes()
		for _, p := range left { // before the thaw, so that none runs on
			p.signal(unix.SIGKILL)
		}

		g.Thaw()
		return left
	})
}

// Remove removes g and the cgroups in it, unless any has a process.
func (g Cgroup) Remove(ctx context.Context) error {
	if p := g.Processes(); len(p) > 0 {
		return fmt.Errorf("the cgroup %s still has process %d", g[0], p[0].pid)
	}

	// A cgroup is busy for a moment after its last process has ended.
	var last error
	_ = poll(ctx, time.Second, func() bool {
		last = nil
		for _, dir := range slices.Backward(g.tree()) {
			if err := unix.Rmdir(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
				last = fmt.Errorf("remove the cgroup %s: %w", dir, err)
			}
		}
		return last == nil
	})

	return last
}
