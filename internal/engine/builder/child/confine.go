package child

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/builder/wire"
)

const (
	// confinedRuntimeDir is where this process finds runc.
	confinedRuntimeDir = "/runtime"
	cgroupMount        = "/sys/fs/cgroup"
)

// systemPaths is what runc, git and TLS need of the host's system. It leaves out the rest of /etc, which has keys, and
// of /usr/local, where an admin may keep the daemon's data. The daemon copies in the files that change while
// BuildKit runs.
var systemPaths = []string{
	"/bin", "/lib", "/lib64", "/usr/bin", "/usr/lib", "/usr/lib64", "/usr/libexec", "/usr/share",
	"/usr/local/bin", "/usr/local/libexec", "/usr/local/share/ca-certificates",
	"/etc/alternatives", "/etc/ca-certificates", "/etc/crypto-policies", "/etc/ld.so.cache",
	"/etc/pki/ca-trust", "/etc/pki/tls/certs", "/etc/ssl/certs", "/var/lib/ca-certificates",
}

// appArmorPaths tell BuildKit and runc that AppArmor is on. BuildKit never runs the parser, but refuses every step with
// a profile unless that program exists.
var appArmorPaths = []string{"/sys/kernel/security", "/sbin/apparmor_parser"}

// harmlessDevices are those that every step gets. In a user namespace, runc cannot create them, and binds these. This
// process has no controlling terminal, so /dev/tty leads nowhere.
var harmlessDevices = []string{"/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty"}

// confine replaces the root of this process with one that has only what builds need. Paths stay the same,
// since the daemon names snapshots by them.
func confine(c *wire.Settings) error {
	if os.Getpid() != 1 {
		return errors.New("the process has no namespaces of its own")
	}

	// Without this, the mounts below would appear on the host too.
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("make the mounts private: %w", err)
	}

	for _, m := range listMounts(c) {
		if err := mountBelow(c.NewRoot, m); err != nil {
			return err
		}
	}

	if err := pivotRoot(c.NewRoot); err != nil {
		return fmt.Errorf("make %s the root: %w", c.NewRoot, err)
	}

	for _, m := range listKernelSettings() {
		if err := mountBelow("/", m); err != nil {
			return err
		}
	}

	return addMountFlag("/", unix.MS_RDONLY)
}

// listMounts returns the mounts of the new root, parents first.
func listMounts(c *wire.Settings) []mount.Mount {
	mounts := []mount.Mount{
		bindMount(c.NewRoot, "/"),
		bindMount(c.TempDir, wire.TempDir, "nodev"),
		newMount("proc", "/proc"),
		newMount("sysfs", "/sys", "ro"),
		bindMount(cgroupMount, cgroupMount, "rbind"),
		newMount("tmpfs", "/run/runc", "nodev", "mode=700"),
	}

	readOnly := slices.Concat(systemPaths, appArmorPaths, []string{os.Getenv("SSL_CERT_FILE")},
		filepath.SplitList(os.Getenv("SSL_CERT_DIR")))
	for _, path := range readOnly {
		if filepath.IsAbs(path) && exists(path) {
			mounts = append(mounts, bindMount(path, path, "ro"))
		}
	}

	for _, device := range harmlessDevices {
		mounts = append(mounts, bindMount(device, device, "ro"))
	}

	for _, dir := range []string{c.Root, c.Snapshots, string(c.Sockets)} {
		mounts = append(mounts, bindMount(dir, dir, "nodev"))
	}

	return append(mounts, listRuntimeMounts(c.Runtime)...)
}

// listRuntimeMounts returns the mounts for runc. It needs its whole directory, since it runs itself again through an
// overlay of that. Subdirectories, of which one may be the daemon's data folder, are hidden.
func listRuntimeMounts(runtime string) []mount.Mount {
	dir := filepath.Dir(runtime)
	mounts := []mount.Mount{bindMount(dir, confinedRuntimeDir, "ro")}

	entries, _ := os.ReadDir(dir) // the mount fails too
	for _, entry := range entries {
		if entry.IsDir() {
			target := filepath.Join(confinedRuntimeDir, entry.Name())
			mounts = append(mounts, newMount("tmpfs", target, "ro"))
		}
	}

	return mounts
}

// listKernelSettings returns read-only mounts for the files through which a write would change the whole host.
func listKernelSettings() []mount.Mount {
	paths, _ := filepath.Glob(cgroupMount + "/*/release_agent") // the pattern is valid
	paths = append(paths, "/proc/sys", "/proc/sysrq-trigger", "/proc/irq", "/proc/bus", "/proc/fs")

	var mounts []mount.Mount
	for _, path := range paths {
		if exists(path) {
			mounts = append(mounts, bindMount(path, path, "ro"))
		}
	}

	return mounts
}

// bindMount returns a mount of source, which has the mounts below it only with the option rbind.
func bindMount(source, target string, options ...string) mount.Mount {
	m := newMount("bind", target, append(options, "bind")...)
	m.Source = source
	return m
}

func newMount(fsType, target string, options ...string) mount.Mount {
	return mount.Mount{
		Type:    fsType,
		Source:  fsType,
		Target:  target,
		Options: options,
	}
}

// mountBelow creates the mount point of m below root, and mounts it.
func mountBelow(root string, m mount.Mount) error {
	target := filepath.Join(root, m.Target)
	err := makeMountPoint(target, m)
	if err == nil {
		err = m.Mount(root)
	}

	// The kernel ignores the flags of a new bind mount, and the library repeats them only for a read-only one.
	if err == nil && m.Type == "bind" && slices.Contains(m.Options, "nodev") {
		err = addMountFlag(target, unix.MS_NODEV)
	}
	if err != nil {
		return fmt.Errorf("mount %s: %w", m.Source, err)
	}

	return nil
}

func makeMountPoint(target string, m mount.Mount) error {
	if exists(target) {
		return nil
	}
	if m.Type != "bind" {
		return os.MkdirAll(target, 0o755)
	}

	source, err := os.Stat(m.Source)
	if err != nil {
		return err
	}
	if source.IsDir() {
		return os.MkdirAll(target, 0o755)
	}

	if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
		return err
	}
	return os.WriteFile(target, nil, 0o600)
}

// addMountFlag restricts a mount further. It repeats the present restrictions, which a remount would lift.
func addMountFlag(target string, flag uintptr) error {
	var info unix.Statfs_t
	if err := unix.Statfs(target, &info); err != nil {
		return err
	}

	present := uintptr(info.Flags) & (unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC)
	return unix.Mount("", target, "", unix.MS_REMOUNT|unix.MS_BIND|present|flag, "")
}

// pivotRoot makes a mount the root, and unmounts the old one.
func pivotRoot(dir string) error {
	if err := os.Chdir(dir); err != nil {
		return err
	}
	if err := unix.PivotRoot(".", "."); err != nil {
		return err
	}

	// The old root now lies on top of the new one; see pivot_root(2).
	if err := unix.Unmount(".", unix.MNT_DETACH); err != nil {
		return err
	}
	return os.Chdir("/")
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, os.ErrNotExist)
}
