package logs

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// dirWatch tells of changes in a folder. Several may come as one.
type dirWatch struct {
	file    *os.File
	changed chan struct{} // of size 1
}

func newDirWatch(dir string) (*dirWatch, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if errors.Is(err, unix.EMFILE) { // a user gets 128 of them by default
		fd, err = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
		if err != nil {
			return nil, fmt.Errorf("watch %s: %w", dir, err)
		}

		return startWatch(fd), nil // never ready: the look now and then remains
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
	go func() { // ends when the file is closed
		buf := make([]byte, 4096)
		for {
			_ = w.file.SetReadDeadline(time.Now().Add(time.Second)) // a look now and then costs little and misses nothing
			if _, err := w.file.Read(buf); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
				return
			}

			select {
			case w.changed <- struct{}{}:
			default:
			}
		}
	}()
	return w
}

func (w *dirWatch) close() { w.file.Close() }
