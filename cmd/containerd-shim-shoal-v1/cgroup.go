package main

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/containerd/cgroups/v3"
	"github.com/containerd/cgroups/v3/cgroup2"
	"golang.org/x/sys/unix"
)

const cgroupRoot = "/sys/fs/cgroup"

// cgroup is the cgroup of a process for one controller. Its dir is empty if there is none.
type cgroup struct {
	dir string
	v1  bool
}

func findCgroup(pid int, controller string) (found cgroup) {
	b, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup") // fails if the process is gone
	// In a container with only cgroup v2, the file still lists the v1 hierarchies of the machine around it.
	hasV1 := cgroups.Mode() != cgroups.Unified
	for line := range strings.Lines(string(b)) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		switch {
		case len(f) < 3:
		case hasV1 && strings.Contains(","+f[1]+",", ","+controller+","):
			return cgroup{dir: filepath.Join(cgroupRoot, controller, f[2]), v1: true}
		case f[0] == "0" && f[1] == "":
			found.dir = filepath.Join(cgroupRoot, f[2])
		}
	}

	return found
}

// cgroupDirs returns the directory that a cgroup has in each hierarchy below root.
func cgroupDirs(root, path string) (dirs []string) {
	if _, err := os.Stat(filepath.Join(root, "cgroup.controllers")); err == nil { // cgroup v2
		return []string{filepath.Join(root, path)}
	}

	hierarchies, _ := os.ReadDir(root)
	for _, h := range hierarchies {
		if h.IsDir() { // not the links to hierarchies with several controllers
			dirs = append(dirs, filepath.Join(root, h.Name(), path))
		}
	}

	return dirs
}

// findOwnCgroup returns the cgroup of a container. A runtime that has created none leaves the container in the shim's,
// which must never be frozen or restricted.
func findOwnCgroup(pid int, controller string) cgroup {
	if c := findCgroup(pid, controller); c != findCgroup(os.Getpid(), controller) {
		return c
	}
	return cgroup{}
}

// enableControllers turns on every controller of cgroup v2 for a process, so that all its usage is counted.
func enableControllers(pid int) error {
	if cgroups.Mode() != cgroups.Unified {
		return nil
	}

	path, err := cgroup2.PidGroupPath(pid)
	if err != nil {
		return err
	}

	group, err := cgroup2.Load(path)
	if err != nil {
		return err
	}

	controllers, err := group.RootControllers()
	if err != nil {
		return err
	}

	return group.ToggleControllers(controllers, cgroup2.Enable)
}

func (c cgroup) read(name string) string {
	b, _ := os.ReadFile(filepath.Join(c.dir, name)) // fails if the cgroup is gone
	return string(b)
}

func (c cgroup) setFrozen(frozen bool) error {
	if c.dir == "" {
		return errors.New("the container has no cgroup of its own")
	}

	name, values := "cgroup.freeze", map[bool]string{true: "1", false: "0"}
	if c.v1 {
		name, values = "freezer.state", map[bool]string{true: "FROZEN", false: "THAWED"}
	}

	return os.WriteFile(filepath.Join(c.dir, name), []byte(values[frozen]), 0)
}

func (c cgroup) isFrozen() bool {
	if c.v1 {
		return c.read("freezer.state") == "FROZEN\n"
	}
	return strings.Contains(c.read("cgroup.events"), "frozen 1")
}

func (c cgroup) killAll() {
	for field := range strings.FieldsSeq(c.read("cgroup.procs")) {
		if pid, _ := strconv.Atoi(field); pid > 0 {
			_ = unix.Kill(pid, unix.SIGKILL) // fails if it has exited
		}
	}
}
