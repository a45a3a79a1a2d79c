package swarm

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// The features [ownDisk] and [smallDisk] have real mounts, because the product asks the kernel about them.

const (
	// namespaceVariable is set in a process that has a mount namespace of its own.
	namespaceVariable = "SHOAL_SIMULATION_MOUNTS"

	// smallDiskSize is about the least at which a node takes default checkpoints at all.
	smallDiskSize = 400 << 20
	largeFileSize = smallDiskSize * 6 / 100
)

// EnterMountNamespace starts the program anew in a mount namespace of its own, so that no disk of a history outlasts
// it. It returns if that has happened, or if the process lacks the right.
func EnterMountNamespace() {
	if canMount() {
		return
	}

	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	program, err := os.Executable()
	if err != nil || unix.Unshare(unix.CLONE_NEWNS) != nil {
		return
	}

	err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	if err == nil {
		err = unix.Exec(program, os.Args, append(os.Environ(), namespaceVariable+"=1"))
	}
	panic(fmt.Errorf("entering a mount namespace: %w", err)) // this thread has left the namespace of the others
}

func canMount() bool { return os.Getenv(namespaceVariable) != "" }

func mountMemory(dir string, size int) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return unix.Mount("disk", dir, "tmpfs", 0, fmt.Sprint("size=", size))
}

// unmountBelow detaches all mounts in a folder.
func unmountBelow(dir string) error {
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	for _, m := range slices.Backward(mounts) {
		err = errors.Join(err, unix.Unmount(m.Mountpoint, unix.MNT_DETACH))
	}
	return err
}

// mountDisks does for a booting host what its fstab would do.
func (a application) mountDisks(h *host) error {
	switch isFirstBoot := h.boots.Load() == 1; {
	case a.has(smallDisk) && isFirstBoot:
		return mountMemory(h.volumesDir(), smallDiskSize)
	case a.has(ownDisk) && isFirstBoot: // the volume has yet to be created
		return mountMemory(h.ownDiskDir(), 10*smallDiskSize)
	case a.has(ownDisk):
		return h.mountOwnDisk()
	}
	return nil
}

// ownDiskDir returns where the simulation keeps the separate disk, which is what a device would be.
func (h *host) ownDiskDir() string { return filepath.Join(h.world.opts.Dir, h.name+"-disk") }

// mountOwnDisk mounts the separate disk at the _data of the rows' volume, and nowhere else.
func (h *host) mountOwnDisk() error {
	if err := unmountBelow(h.volumesDir()); err != nil {
		return err
	}
	return unix.Mount(h.ownDiskDir(), h.dataDir(stackName+"_data"), "", unix.MS_BIND, "")
}

// writeLargeFile changes a file of [largeFileSize], so that no two checkpoints can share it.
func (p *appProcess) writeLargeFile() {
	name := filepath.Join(p.mounts[rowsPath].Source, "pages")
	content := []byte{1}
	if _, err := os.Stat(name); err != nil {
		content = slices.Repeat(content, largeFileSize)
	}

	f, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		defer f.Close()
		_, err = f.Write(content)
	}
	if err != nil {
		p.oracle.reportf(ruleWrites, "%s cannot write: %v", p.task, err)
	}
}
