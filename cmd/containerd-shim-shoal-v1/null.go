package main

import (
	"errors"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// readOnlyNull is /dev/null on a read-only mount, where it works as ever but keeps its owner and mode. crun before 1.24
// gives an exec's streams to its user, even if one is the host's /dev/null. It is safe for concurrent use.
type readOnlyNull struct {
	mu   sync.Mutex
	file *os.File // never closed
}

// path returns a name by which to open it.
func (n *readOnlyNull) path() (_ string, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.file == nil {
		n.file, err = bindReadOnly(os.DevNull)
	}

	switch {
	case errors.Is(err, unix.EPERM): // who may not mount cannot run a container either
		return os.DevNull, nil
	case err != nil:
		return "", fmt.Errorf("bind %s: %w", os.DevNull, err)
	}
	return n.file.Name(), nil
}

// bindReadOnly returns a file on a read-only mount. That belongs to no namespace, so nobody can make it writable.
func bindReadOnly(path string) (*os.File, error) {
	fd, err := unix.OpenTree(unix.AT_FDCWD, path, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return nil, err
	}

	tree := fileInProc(fd)
	defer tree.Close()

	err = unix.MountSetattr(fd, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	if err != nil {
		return nil, err
	}

	file, err := unix.Open(tree.Name(), unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return fileInProc(file), nil
}
