package lab

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
)

// Variant is a kind of machine that a host imitates. The daemon of such a host has a mount namespace of its own, so it
// must not be restarted while containers run.
type Variant string

// The variants of a host.
const (
	// NoMemoryController hides the memory cgroup, which Raspberry Pi OS turns off.
	NoMemoryController Variant = "no-memory-controller"
	// UserNamespace runs the host in a user namespace with shifted IDs, as Proxmox and Incus run their containers.
	UserNamespace Variant = "user-namespace"
	// OwnFolders shows the host its own [Host.Folders] at [Lab.Folders], as each real server has its own /srv.
	OwnFolders Variant = "own-folders"
)

// hideMemoryController runs its arguments with the controller unmounted (cgroup v1) or unlisted (v2). $0 is a
// directory for the edited lists.
const hideMemoryController = `set -e
hide() { sed "$2" "$1" >"$0/${1##*/}" && mount --bind "$0/${1##*/}" "$1"; }
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
	hide /sys/fs/cgroup/cgroup.controllers 's/memory//'
else
	hide /proc/cgroups /^memory/d
	umount /sys/fs/cgroup/memory
fi
exec "$@"`

const foldersDir = "folders"

// Folders returns the path at which each host of the variant [OwnFolders] has a folder of its own.
func (l *Lab) Folders() string { return filepath.Join(l.Dir(), foldersDir) }

// Folders returns the path by which the machine reaches that folder of the host.
func (h Host) Folders() string { return filepath.Join(h.Dir, foldersDir) }

// variantFile returns the file that holds the host's variant across boots.
func (h Host) variantFile() string { return filepath.Join(h.Dir, "variant") }

func (h Host) variant() Variant {
	name, _ := os.ReadFile(h.variantFile()) // a plain host has none
	return Variant(name)
}

// wrapForVariant returns a command line that runs args on the host's kind of machine, under the same PID.
func (h Host) wrapForVariant(args []string) []string {
	inOwnMounts := []string{"unshare", "--mount", "--propagation", "slave"}
	switch h.variant() {
	case NoMemoryController:
		return slices.Concat(inOwnMounts, []string{"sh", "-c", hideMemoryController, h.Run}, args)
	case OwnFolders:
		const script = `mkdir -p "$0" "$1" && mount --bind "$0" "$1" && shift && exec "$@"`
		shared := filepath.Join(filepath.Dir(h.Dir), foldersDir)
		return slices.Concat(inOwnMounts, []string{"sh", "-c", script, h.Folders(), shared}, args)
	case UserNamespace:
		enter := []string{"sh", "-c", enterCgroups, h.cgroup(), "nsenter", "--user=" + h.userNamespaceFile()}
		return slices.Concat(enter, inOwnMounts, []string{"--uts", "--ipc"}, args)
	}
	return args
}

// The IDs of a host in a user namespace, as the machine sees them.
const (
	firstShiftedID = 100_000
	shiftedIDs     = 65_536
)

// enterCgroups hands the cgroup $0 of each hierarchy to the user namespace's root, and runs its arguments in there.
var enterCgroups = fmt.Sprintf(`set -e
for tree in $(awk '$3 ~ /^cgroup/ { print $2 }' /proc/self/mounts); do
	if [ -e "$tree/cgroup.clone_children" ]; then # so that a cpuset inherits its CPUs
		for level in "${0%%/*}" "$0"; do
			mkdir -p "$tree$level"
			for list in cpus mems; do
				[ ! -e "$tree/cpuset.$list" ] || cat "$tree/cpuset.$list" >"$tree$level/cpuset.$list"
			done
		done
		echo 1 >"$tree$0/cgroup.clone_children"
	fi
	mkdir -p "$tree$0/lab-daemon"
	echo 0 >"$tree$0/lab-daemon/cgroup.procs"
	chown -R %[1]d:%[1]d "$tree$0"
done
exec "$@"`, firstShiftedID)

func (h Host) userNamespaceFile() string { return filepath.Join(h.Run, "lab-userns") }

// createUserNamespace creates the host's user namespace, and a network namespace that belongs to it.
func (h Host) createUserNamespace(ctx context.Context) error {
	ids := []syscall.SysProcIDMap{{HostID: firstShiftedID, Size: shiftedIDs}}
	holder := exec.CommandContext(ctx, "sleep", "infinity")
	holder.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:                 syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET,
		UidMappings:                ids,
		GidMappings:                ids,
		GidMappingsEnableSetgroups: true,
	}
	if err := holder.Start(); err != nil {
		return fmt.Errorf("create a user namespace: %w", err)
	}
	defer func() {
		_ = holder.Process.Kill() // the mounts below keep its namespaces
		_ = holder.Wait()
	}()

	if err := os.WriteFile(h.userNamespaceFile(), nil, 0o600); err != nil {
		return err
	}

	source := fmt.Sprintf("/proc/%d/ns/user", holder.Process.Pid)
	if err := syscall.Mount(source, h.userNamespaceFile(), "", syscall.MS_BIND, ""); err != nil {
		return fmt.Errorf("keep the user namespace: %w", err)
	}
	return ip(ctx, fmt.Sprintf("netns attach %s %d", h.Namespace, holder.Process.Pid))
}

// shiftOwners gives the host's directories to the root of its user namespace.
func (h Host) shiftOwners() error {
	for _, path := range []string{h.Dir, h.Data, h.Run} {
		if err := os.Chown(path, firstShiftedID, firstShiftedID); err != nil {
			return err
		}
	}
	return nil
}
