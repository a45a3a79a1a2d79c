package logs

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/wait"
)

// dirWatch signals changes in a directory, coalescing them. As a fallback it also signals once a second.
type dirWatch struct {
	file    *os.File
	changed chan struct{} // capacity 1
}

func newDirWatch(dir string) (*dirWatch, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if errors.Is(err, unix.EMFILE) { // the default limit is 128 inotify instances per user
		fd, err = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
		if err != nil {
			return nil, fmt.Errorf("watch %s: %w", dir, err)
		}

		return startWatch(fd), nil // never readable, which leaves polling
	}
	if err != nil {
		return nil, fmt.Errorf("watch %s: %w", dir, err)
	}

	if _, err := unix.InotifyAddWatch(fd, dir, unix.IN_MODIFY|unix.IN_CREATE|unix.IN_MOVED_TO); err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("watch %s: %w", dir, err)
	}

	return startWatch(fd), nil
}

func startWatch(fd int) *dirWatch {
	w := &dirWatch{file: os.NewFile(uintptr(fd), "inotify"), changed: make(chan struct{}, 1)}
	go func() { // exits when the file is closed
		buf := make([]byte, 4096)
		for {
			_ = w.file.SetReadDeadline(time.Now().Add(time.Second))
			if _, err := w.file.Read(buf); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
				return
			}

			wait.Wake(w.changed)
		}
	}()
	return w
}

func (w *dirWatch) close() { w.file.Close() }
