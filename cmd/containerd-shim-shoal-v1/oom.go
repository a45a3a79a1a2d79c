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

// oomWatch tracks OOM kills in a container's cgroup. Reading the counter at exit is not enough, because systemd
// removes a cgroup as soon as its last process exits.
type oomWatch struct {
	path   string   // file with the kernel's counter, or ""
	events *os.File // inotify on path; nil on cgroup v1, which sends no events for it

	mu        sync.Mutex
	lastCount int64
	gone      bool // the counter file was removed
	missed    bool // it was removed before its last change could be read
}

// watchOOM watches the counter file at path until it is removed.
func watchOOM(path string) *oomWatch {
	w := &oomWatch{path: path}
	if filepath.Base(path) != memoryEventsFile {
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
		_ = conn.Read(w.drainEvents) // fails only if there is nothing left to wait for
	}()
	return w
}

// close ends the watch. The kernel sends no event when a cgroup is removed.
func (w *oomWatch) close() {
	if w != nil && w.events != nil {
		w.events.Close()
	}
}

// drainEvents processes pending inotify events and reports whether the counter file is gone.
func (w *oomWatch) drainEvents(fd uintptr) (gone bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	events := make([]byte, 16*unix.SizeofInotifyEvent) // events for a watched file carry no name
	for {
		n, err := unix.Read(int(fd), events)
		if err != nil || n <= 0 {
			return w.gone
		}

		changed := false
		for e := events[:n]; len(e) >= unix.SizeofInotifyEvent; e = e[unix.SizeofInotifyEvent:] {
			changed = changed || binary.NativeEndian.Uint32(e[4:])&unix.IN_MODIFY != 0 // wd, mask, cookie, len
		}

		if count, ok := readOOMKills(w.path); ok {
			w.lastCount = count
		} else {
			w.gone = true
			w.missed = w.missed || changed
		}
	}
}

// oomKilled reports whether a container that exited with code had an OOM kill. If the file's last change was missed,
// an exit by SIGKILL counts as one.
func (w *oomWatch) oomKilled(code int) bool {
	if w == nil {
		return false
	}

	n, _ := readOOMKills(w.path)
	if w.events != nil {
		if conn, err := w.events.SyscallConn(); err == nil {
			_ = conn.Control(func(fd uintptr) { w.drainEvents(fd) }) // fails once the watch has finished
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	return max(n, w.lastCount) > 0 || w.missed && code == 128+int(unix.SIGKILL)
}

// memoryEventsFile holds the OOM kill counter on cgroup v2.
const memoryEventsFile = "memory.events"

// oomCounterPath returns the file that counts OOM kills in pid's cgroup: memory.oom_control on cgroup v1,
// memory.events on v2. The shim relies on the counter because the OOM event may arrive after the exit.
func oomCounterPath(pid int) string {
	switch c := findCgroup(pid, "memory"); {
	case c.dir == "":
		return ""
	case c.v1:
		return filepath.Join(c.dir, "memory.oom_control")
	default:
		return filepath.Join(c.dir, memoryEventsFile)
	}
}

// readOOMKills parses the "oom_kill N" line, which both files have. ok is false if the file is gone.
func readOOMKills(path string) (n int64, ok bool) {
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
