package containerd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// A container's secrets and configs, both called secrets here, are numbered files in a tmpfs at STATE/f/ID. Each is
// bind-mounted into the container. The container's record holds only their target paths.

func (e *Engine) secretsRoot() string         { return filepath.Join(e.cfg.State, "f") }
func (e *Engine) secretsDir(id string) string { return filepath.Join(e.secretsRoot(), id) }
func (e *Engine) secretPath(id string, i int) string {
	return filepath.Join(e.secretsDir(id), strconv.Itoa(i))
}

// fileOverhead is the tmpfs space reserved per file on top of its content: two pages.
const fileOverhead = 8 << 10

// writeSecrets mounts the container's tmpfs and writes the files into it.
func (e *Engine) writeSecrets(c *ledger.Container, files []engine.File) error {
	if len(files) == 0 {
		return nil
	}

	dir := e.secretsDir(c.ID)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	size := 64 << 10
	for _, f := range files {
		size += len(f.Data) + fileOverhead
	}

	// noswap keeps secrets off the disk. Kernels before 6.4 reject it.
	const flags = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
	options := fmt.Sprintf("mode=0700,size=%d", size)
	err := unix.Mount("tmpfs", dir, "tmpfs", flags, options+",noswap")
	if errors.Is(err, unix.EINVAL) {
		err = unix.Mount("tmpfs", dir, "tmpfs", flags, options)
	}
	if err != nil {
		err = fmt.Errorf("mount a tmpfs for the files of container %s: %w", c.ID[:12], err)
		return errors.Join(err, os.Remove(dir))
	}

	for i, f := range files {
		path := e.secretPath(c.ID, i)
		err := os.WriteFile(path, f.Data, 0o600)
		if err == nil {
			err = os.Chown(path, f.UID, f.GID)
		}

		if err == nil {
			err = os.Chmod(path, f.Mode.Perm())
		}
		if err != nil {
			return fmt.Errorf("write %s for container %s: %w", f.Target, c.ID[:12], err)
		}
	}

	return nil
}

// checkSecrets returns an error if any of c's secrets is gone.
func (e *Engine) checkSecrets(c *ledger.Container) error {
	for i := range c.Files {
		if _, err := os.Lstat(e.secretPath(c.ID, i)); err != nil {
			return ledger.FilesLostError(c)
		}
	}
	return nil
}

// removeSecrets removes the container's tmpfs. It truncates the files first, so that a lingering mount elsewhere
// exposes nothing.
func (e *Engine) removeSecrets(c *ledger.Container) {
	if len(c.Files) == 0 {
		return
	}
	if err := e.wipeSecretsDir(c.ID); err != nil {
		e.cfg.Log.Warn("cannot remove a container's secrets and configs", "container", c.ID, "error", err)
	}
}

func (e *Engine) wipeSecretsDir(id string) error {
	dir := e.secretsDir(id)
	list, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	for _, f := range list {
		err = errors.Join(err, os.Truncate(filepath.Join(dir, f.Name()), 0))
	}

	// EINVAL means that nothing is mounted there.
	unmountErr := unix.Unmount(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	if unmountErr != nil && !errors.Is(unmountErr, unix.EINVAL) {
		return errors.Join(err, fmt.Errorf("unmount %s: %w", dir, unmountErr))
	}

	return errors.Join(err, os.RemoveAll(dir))
}

// removeOrphanedSecrets removes the secrets of unknown containers, which a daemon crash can leave behind.
func (e *Engine) removeOrphanedSecrets(known map[string]bool) error {
	list, err := os.ReadDir(e.secretsRoot())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	for _, d := range list {
		if !known[d.Name()] {
			err = errors.Join(err, e.wipeSecretsDir(d.Name()))
		}
	}

	return err
}
