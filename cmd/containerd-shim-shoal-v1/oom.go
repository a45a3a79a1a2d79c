package main

import (
	"bufio"
	"encoding/binary"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// oomWatch knows whether the kernel has killed processes of a container's cgroup for want of memory. systemd removes a cgroup
// as soon as its last process has ended, which may be before anybody has read what was counted.
type oomWatch struct {
	path   string   // the kernel's counter, or ""
	events *os.File // tells of its changes; nil with cgroup v1, which notifies nobody of this file

	mu     sync.Mutex
	seen   int64 // the count when it was last read
	gone   bool  // the counter is
	missed bool  // its last change could not be read any more
}

// watchOOM follows a counter until its file is gone.
func watchOOM(path string) *oomWatch {
	w := &oomWatch{path: path}
	if filepath.Base(path) != eventsV2 {
		return w
	}

	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return w
	}

	f := os.NewFile(uintptr(fd), "inotify")
	conn, err := f.SyscallConn()
	if err == nil {
		_, err = unix.InotifyAddWatch(fd, path, unix.IN_MODIFY|unix.IN_DELETE_SELF)
	}
	if err != nil {
		f.Close()
		return w
	}

	w.events = f
	go func() {
		defer f.Close()
		_ = conn.Read(w.look) // it fails where there is nothing to wait for any more
	}()
	return w
}

// look takes in what has happened so far, and says whether the counter is gone.
func (w *oomWatch) look(fd uintptr) (gone bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	events := make([]byte, 16*unix.SizeofInotifyEvent) // those of a file have no name
	for {
		n, err := unix.Read(int(fd), events)
		if err != nil || n <= 0 {
			return w.gone
		}

		changed := false
		for e := events[:n]; len(e) >= unix.SizeofInotifyEvent; e = e[unix.SizeofInotifyEvent:] {
			changed = changed || binary.NativeEndian.Uint32(e[4:])&unix.IN_MODIFY != 0 // wd, mask, cookie, len
		}

		if count, ok := readOOM(w.path); ok {
			w.seen = count
		} else {
			w.gone, w.missed = true, w.missed || changed
		}
	}
}

// killed says it of a container that has ended with this code. Where the last change of its counter was missed, a first process
// that was killed tells which one that was.
func (w *oomWatch) killed(code int) bool {
	if w == nil {
		return false
	}

	n, _ := readOOM(w.path)
	if w.events != nil {
		if conn, err := w.events.SyscallConn(); err == nil {
			_ = conn.Control(func(fd uintptr) { w.look(fd) }) // it fails once all is known
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	return max(n, w.seen) > 0 || w.missed && code == 128+int(unix.SIGKILL)
}

// eventsV2 is the name of cgroup v2's counter.
const eventsV2 = "memory.events"

// oomCounter is the file in which the kernel counts its kills for want of memory in pid's cgroup: memory.oom_control
// of cgroup v1, memory.events of v2. The count is read at the end because the event may come after the exit.
func oomCounter(pid int) string {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup")
	if err != nil {
		return ""
	}

	unified := ""
	for line := range strings.Lines(string(b)) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		switch {
		case len(f) < 3:
		case strings.Contains(","+f[1]+",", ",memory,"):
			return filepath.Join("/sys/fs/cgroup/memory", f[2], "memory.oom_control")
		case f[0] == "0" && f[1] == "":
			unified = filepath.Join("/sys/fs/cgroup", f[2], eventsV2)
		}
	}

	return unified
}

// readOOM reads the line "oom_kill N" that both kinds of file have. It is not ok if there is no such file any more.
func readOOM(path string) (n int64, ok bool) {
	f, err := os.Open(path)
	if err != nil {
		return 0, false
	}
	defer f.Close()

	s := bufio.NewScanner(f)
	for s.Scan() {
		if text, found := strings.CutPrefix(s.Text(), "oom_kill "); found {
			n, _ = strconv.ParseInt(text, 10, 64)
		}
	}

	return n, s.Err() == nil
}
