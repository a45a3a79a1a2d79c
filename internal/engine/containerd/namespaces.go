package containerd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
)

// inheritHostname gives c the host and domain name of its network donor, the container whose netns it joins.
func (e *Engine) inheritHostname(c *ledger.Container) error {
	donor, err := e.ledger.NetworkDonor(c)
	if err != nil {
		return err
	}

	cfg := *c.Config
	cfg.Hostname, cfg.Domainname = donor.Config.Hostname, donor.Config.Domainname
	c.Config = &cfg
	return nil
}

// etcDir returns the directory with c's hostname, hosts and resolv.conf. A container that joins another's network
// shares that one's files.
func (e *Engine) etcDir(c *ledger.Container) string {
	if m := c.HostConfig.NetworkMode; m.IsContainer() {
		if donor, err := e.ledger.Find(m.ConnectedContainer()); err == nil {
			return donor.Dir
		}
	}
	return c.Dir
}

// shmDir returns the host mountpoint of a shareable container's /dev/shm.
func (e *Engine) shmDir(id string) string { return filepath.Join(e.cfg.State, "shm", id) }

// shmSource returns the host directory to bind at c's /dev/shm, or "" if c shares none.
func (e *Engine) shmSource(c *ledger.Container) (string, error) {
	m := c.HostConfig.IpcMode
	switch {
	case m.IsHost():
		return "/dev/shm", nil
	case m.IsShareable():
		return e.shmDir(c.ID), nil
	case m.IsContainer():
		donor, err := e.ledger.IPCDonor(c)
		if err != nil {
			return "", err
		}

		return e.shmSource(donor)
	}

	return "", nil
}

// mountShm mounts the /dev/shm of a container with --ipc shareable on the host.
func (e *Engine) mountShm(c *ledger.Container) error {
	if !c.HostConfig.IpcMode.IsShareable() {
		return nil
	}
	if err := e.unmountShm(c.ID); err != nil { // left over if the daemon crashed
		return err
	}

	dir := e.shmDir(c.ID)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	opts := fmt.Sprintf("mode=1777,size=%d", c.HostConfig.ShmSize)
	if err := unix.Mount("shm", dir, "tmpfs", unix.MS_NOEXEC|unix.MS_NOSUID|unix.MS_NODEV, opts); err != nil {
		return errors.Join(fmt.Errorf("mounting shm tmpfs: %w", err), os.Remove(dir))
	}

	return nil
}

// unmountShm unmounts a container's shmDir. Containers that joined it keep their mounts until they exit.
func (e *Engine) unmountShm(id string) error {
	dir := e.shmDir(id)
	err := unix.Unmount(dir, unix.MNT_DETACH)
	if err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("unmount the shared memory of container %s: %w", id, err)
	}
	if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// releaseShm undoes mountShm. A failure is only logged.
func (e *Engine) releaseShm(c *ledger.Container) {
	if !c.HostConfig.IpcMode.IsShareable() {
		return
	}
	if err := e.unmountShm(c.ID); err != nil {
		e.cfg.Log.Warn("cannot unmount a container's shared memory", "container", c.ID, "error", err)
	}
}

// removeOrphanedShm unmounts the shared memory of containers that are not running.
func (e *Engine) removeOrphanedShm() error {
	list, err := os.ReadDir(filepath.Join(e.cfg.State, "shm"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	for _, entry := range list {
		if c, findErr := e.ledger.Find(entry.Name()); findErr != nil || !c.Running() {
			err = errors.Join(err, e.unmountShm(entry.Name()))
		}
	}

	return err
}
