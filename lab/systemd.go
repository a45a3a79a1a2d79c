package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// With [Options.Systemd], each host boots the Debian in bin/systemd-host; see systemd.sh. Its daemon runs in a PID
// namespace, so [Lab.DaemonPID] and the faults that signal the daemon do not work there.

func (h Host) systemdDir() string { return filepath.Join(h.Dir, "systemd") }

// HasSystemd reports whether systemd is the host's PID 1.
func (h Host) HasSystemd() bool {
	_, err := os.Stat(h.systemdDir())
	return err == nil
}

// wrapForSystemd returns the command that boots a host, whose systemd then runs the daemon's command.
func (l *Lab) wrapForSystemd(h Host, daemon []string) ([]string, error) {
	tree, err := findCgroupV2()
	if err != nil {
		return nil, err
	}

	if err := ensureTmpfs(h.Run); err != nil {
		return nil, err
	}

	boot := []string{filepath.Join(l.Root, "lab", "systemd.sh"), filepath.Join(tree, h.cgroup()), h.Run}
	return append(boot, daemon...), nil
}

// ensureTmpfs keeps a runtime directory in memory, as systemd does with /run. This machine's /run may be on its disk.
func ensureTmpfs(dir string) error {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil || fs.Type == unix.TMPFS_MAGIC {
		return err
	}

	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=711"); err != nil {
		return fmt.Errorf("mount a tmpfs on %s: %w", dir, err)
	}
	return nil
}

// findCgroupV2 returns the mount point of the cgroup v2 hierarchy.
func findCgroupV2() (tree string, err error) {
	err = eachMount(func(point, kind string) {
		if kind == "cgroup2" && tree == "" {
			tree = point
		}
	})
	if err == nil && tree == "" {
		err = errors.New("a host with systemd needs cgroup v2, which this machine has not mounted")
	}
	return tree, err
}

// CgroupV2Controllers returns the controllers that hosts with systemd can use. Those of cgroup v1 are not among them.
func CgroupV2Controllers() ([]string, error) {
	tree, err := findCgroupV2()
	if err != nil {
		return nil, err
	}

	list, err := os.ReadFile(filepath.Join(tree, "cgroup.controllers"))
	return strings.Fields(string(list)), err
}

// UnitPIDs returns the processes of a systemd unit on the host, such as docker.service.
func (h Host) UnitPIDs(unit string) ([]int, error) {
	tree, err := findCgroupV2()
	if err != nil {
		return nil, err
	}
	return cgroupProcesses(filepath.Join(tree, h.cgroup(), "system.slice", unit)), nil
}

// RunInSystemd runs a command in the namespaces and the cgroup of the host's systemd.
func (h Host) RunInSystemd(ctx context.Context, args ...string) error {
	tree, err := findCgroupV2()
	if err != nil {
		return err
	}

	scope, err := os.Open(filepath.Join(tree, h.cgroup(), "init.scope"))
	if err != nil {
		return err
	}
	defer scope.Close()

	pids := cgroupProcesses(scope.Name())
	if len(pids) == 0 {
		return fmt.Errorf("systemd does not run on %s", h.Name)
	}

	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--all", "--target", strconv.Itoa(pids[0])}, args...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(scope.Fd())}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s on %s: %w: %s", args[0], h.Name, err, out)
	}
	return nil
}

// Podman returns the program that runs Debian's Podman in place of shoald, on a host with systemd.
func (l *Lab) Podman() string { return filepath.Join(l.Root, "lab", "podman") }

// PodmanVersion returns the version of [Lab.Podman].
func (l *Lab) PodmanVersion(ctx context.Context) (string, error) {
	return l.readSystemdHostVersion(ctx, "podman")
}

// SystemdDockerVersion returns the version of Docker on hosts with systemd.
func (l *Lab) SystemdDockerVersion(ctx context.Context) (string, error) {
	return l.readSystemdHostVersion(ctx, "docker.io")
}

// readSystemdHostVersion returns the version of a Debian package on hosts with systemd.
func (l *Lab) readSystemdHostVersion(ctx context.Context, name string) (string, error) {
	out, err := exec.CommandContext(ctx, "chroot", filepath.Join(l.Root, "bin", "systemd-host"),
		"dpkg-query", "--show", "--showformat", "${source:Upstream-Version}", name).Output()
	if err != nil {
		return "", fmt.Errorf("find %s: %w (remove bin/systemd-host, and run make bin/systemd-host)", name, err)
	}
	return string(out), nil
}
