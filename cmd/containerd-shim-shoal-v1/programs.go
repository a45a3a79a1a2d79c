package main

import (
	"os"
	"os/exec"
	"sync"

	"golang.org/x/sys/unix"
)

// keptPrograms finds runtimes, and keeps each one open. A container thus keeps its runtime if that is uninstalled, as
// shoal-runc is by the package of an older version. It is safe for concurrent use.
type keptPrograms struct {
	mu    sync.Mutex
	files map[string]*os.File // by the name that was asked for; never closed
}

// find returns the path of a program: the installed one or, if that is gone, the one that it first found.
func (k *keptPrograms) find(program string) (string, error) {
	path, err := exec.LookPath(program)

	k.mu.Lock()
	defer k.mu.Unlock()

	kept := k.files[program]
	switch {
	case kept != nil && err != nil:
		return kept.Name(), nil
	case kept != nil || err != nil:
		return path, err
	}

	if fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0); err == nil {
		if k.files == nil {
			k.files = map[string]*os.File{}
		}
		k.files[program] = fileInProc(fd)
	}

	return path, nil
}
