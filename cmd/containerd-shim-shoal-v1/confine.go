package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/containerd/cgroups/v3/cgroup2"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/mountns"
)

// The host's console is the character device 5:1.
const (
	consoleMajor = 5
	consoleMinor = 1
)

// confineLikeRunc closes what `crun create` leaves open and runc does not. A spec cannot ask for any of it. The
// container's process waits meanwhile and has run nothing of the image; after an error it must not be started.
func confineLikeRunc(pid int, spec *containerSpec) error {
	devices := findOwnCgroup(pid, "devices")
	if err := devices.denyConsole(); err != nil {
		return fmt.Errorf("deny the host's console: %w", err)
	}
	if err := setOOMScore(pid, spec.Process.OOMScoreAdj); err != nil {
		return err
	}

	ns, err := os.Open("/proc/" + strconv.Itoa(pid) + "/ns/mnt")
	if err != nil {
		return err
	}
	defer ns.Close()

	return mountns.Do(ns, func() error { return tightenMounts(spec.Linux.ReadonlyPaths, devices.v1) })
}

// denyConsole takes away the host's console, which crun adds to every container's devices.
func (c cgroup) denyConsole() error {
	switch {
	case c.dir == "":
		return errors.New("the container has no cgroup of its own")
	case c.v1:
		rule := fmt.Appendf(nil, "c %d:%d rwm", consoleMajor, consoleMinor)
		return os.WriteFile(filepath.Join(c.dir, "devices.deny"), rule, 0)
	}

	filter, err := consoleFilter()
	if err != nil {
		return fmt.Errorf("load the device filter: %w", err)
	}

	dir, err := os.Open(c.dir)
	if err != nil {
		return err
	}
	defer dir.Close()

	// It joins crun's filter, and both must allow an access. The kernel detaches it with the cgroup.
	return link.RawAttachProgram(link.RawAttachProgramOptions{
		Target:  int(dir.Fd()),
		Program: filter,
		Attach:  ebpf.AttachCGroupDevice,
		Flags:   unix.BPF_F_ALLOW_MULTI,
	})
}

// consoleFilter returns a device filter for cgroup v2 that allows everything but the host's console.
var consoleFilter = sync.OnceValues(func() (*ebpf.Program, error) {
	all := new(int64(-1))
	code, license, err := cgroup2.DeviceFilter([]specs.LinuxDeviceCgroup{
		{
			Allow:  true,
			Type:   "a",
			Major:  all,
			Minor:  all,
			Access: "rwm",
		},
		{
			Type:   "c",
			Major:  new(int64(consoleMajor)),
			Minor:  new(int64(consoleMinor)),
			Access: "rwm",
		},
	})
	if err != nil {
		return nil, err
	}
	return ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.CGroupDevice, Instructions: code, License: license})
})

// tightenMounts runs in a container's mount namespace. The paths in readOnly are parts of /proc.
func tightenMounts(readOnly []string, cgroupV1 bool) error {
	const flags = unix.MS_REMOUNT | unix.MS_BIND | unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
	for _, path := range readOnly {
		if err := unix.Mount("", path, "", flags, ""); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("remount %s: %w", path, err)
		}
	}

	if _, err := os.Stat("/dev/core"); errors.Is(err, fs.ErrNotExist) {
		_ = unix.Unlink("/dev/core") // a link to a /proc/kcore that this kernel lacks
	}

	if !cgroupV1 {
		return nil
	}

	// The tmpfs that holds the controllers is open to all users. Some versions of crun mount it read-only.
	if err := unix.Chmod(cgroupRoot, 0o555); err != nil && !errors.Is(err, unix.EROFS) {
		return fmt.Errorf("chmod %s: %w", cgroupRoot, err)
	}
	return nil
}
