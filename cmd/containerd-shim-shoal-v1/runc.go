package main

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// releaseTimeout bounds the wait for a created process to reach its FIFO. After that, runc takes over.
const releaseTimeout = 10 * time.Second

// readRuncState reads runc's directory of a container. It returns nil if only runc can handle that container.
func readRuncState(dir string) *runtimeState {
	var state struct {
		Pid      int               `json:"init_process_pid"`
		Cgroups  map[string]string `json:"cgroup_paths"` // by controller; one entry on cgroup v2
		IntelRDT string            `json:"intel_rdt_path"`
		Config   struct{ Hooks hooks }
	}
	if readJSON(filepath.Join(dir, "state.json"), &state) != nil || state.Config.Hooks.exist() || state.IntelRDT != "" {
		return nil
	}

	cgroups := slices.Collect(maps.Values(state.Cgroups))
	release := func() bool { return releaseRuncProcess(filepath.Join(dir, "exec.fifo"), state.Pid) }
	return &runtimeState{pid: state.Pid, cgroups: cgroups, release: release}
}

// hooks holds the programs that a runtime must run, by phase.
type hooks map[string][]json.RawMessage

func (h hooks) exist() bool {
	for _, list := range h {
		if len(list) > 0 {
			return true
		}
	}
	return false
}

// releaseRuncProcess lets a created process execute its command, and reports whether it did. The process waits for a
// reader of the FIFO, writes a byte and closes it. runc takes a container without the FIFO for started.
func releaseRuncProcess(fifoPath string, pid int) bool {
	pidfd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return false
	}
	defer unix.Close(pidfd)

	fifo, err := unix.Open(fifoPath, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fifo)

	// Wait until the process has closed the FIFO or has died.
	events := []unix.PollFd{{Fd: int32(fifo), Events: unix.POLLHUP}, {Fd: int32(pidfd), Events: unix.POLLIN}}
	remaining := unix.NsecToTimespec(int64(releaseTimeout)) // the kernel counts it down
	for {
		if _, err := unix.Ppoll(events, &remaining, nil); !errors.Is(err, unix.EINTR) {
			break
		}
	}

	n, _ := unix.Read(fifo, make([]byte, 1))
	return n == 1 && os.Remove(fifoPath) == nil
}
