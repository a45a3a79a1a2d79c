package main

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/containerd/go-runc"
	"golang.org/x/sys/unix"
)

// releaseTimeout bounds the wait for a created process to reach its FIFO. After that, runc takes over.
const releaseTimeout = 10 * time.Second

// runtimeMonitor runs the OCI runtime for go-runc. In the common case it does the work of `runc start` and
// `runc delete` itself, which is far less than that of launching runc. At any surprise it runs runc after all.
type runtimeMonitor struct{ runc.ProcessMonitor }

// StartLocked starts cmd, unless it can do without. go-runc then calls Wait from the same goroutine.
func (m runtimeMonitor) StartLocked(cmd *exec.Cmd) (chan runc.Exit, error) {
	if emulateRunc(cmd.Args) {
		return nil, nil
	}

	cmd.Env = append(cmd.Env, "GOMAXPROCS=1") // runc mostly waits for the kernel

	// crun leaves an exec in crun's process group. If that were the shim's, "kill 0" in the exec would end the shim.
	cmd.SysProcAttr.Setsid = true
	if err := setCrunOOMScore(cmd); err != nil {
		return nil, err
	}

	// The runtime is killed when the thread that started it exits. Mounting another container's many layers discards
	// a thread, so keep this one until Wait.
	runtime.LockOSThread()
	exits, err := m.Start(cmd)
	if err != nil {
		runtime.UnlockOSThread()
	}
	return exits, err
}

// Wait returns the exit code of cmd.
func (m runtimeMonitor) Wait(cmd *exec.Cmd, exits chan runc.Exit) (int, error) {
	if cmd.Process == nil { // emulated
		return 0, nil
	}

	defer runtime.UnlockOSThread()
	code, err := m.ProcessMonitor.Wait(cmd, exits)
	_ = cmd.Process.Release() // the reaper has waited for it, so package os still holds its pidfd
	return code, err
}

// setCrunOOMScore keeps the processes that crun starts from inheriting the shim's protection against the OOM killer.
// crun 1.8 ignores the score of an exec, and that of a container if it is 0. So crun itself runs with that score.
func setCrunOOMScore(cmd *exec.Cmd) error {
	if filepath.Base(cmd.Args[0]) != "crun" {
		return nil
	}

	var process struct{ OOMScoreAdj int }
	if flag := slices.Index(cmd.Args, "--process"); flag >= 0 {
		data, err := os.ReadFile(cmd.Args[flag+1])
		if err != nil {
			return err
		}
		if err := json.Unmarshal(data, &process); err != nil {
			return err
		}
	} else if !slices.Contains(cmd.Args, "create") {
		return nil
	}

	const script = `echo "$0" >/proc/self/oom_score_adj && exec "$@"`
	cmd.Args = append([]string{"sh", "-c", script, strconv.Itoa(process.OOMScoreAdj), cmd.Path}, cmd.Args[1:]...)
	cmd.Path = "/bin/sh"
	return nil
}

// emulateRunc carries out `runc --root ROOT ... start|delete ID` and reports whether that has succeeded.
func emulateRunc(args []string) bool {
	if len(args) < 5 || filepath.Base(args[0]) != "runc" || args[1] != "--root" {
		return false
	}

	verb := args[len(args)-2]
	if verb != "start" && verb != "delete" {
		return false
	}

	dir := filepath.Join(args[2], args[len(args)-1])
	var state runcState
	data, err := os.ReadFile(filepath.Join(dir, "state.json"))
	if err != nil || json.Unmarshal(data, &state) != nil || state.Pid <= 0 || state.hasHooks() {
		return false
	}

	if verb == "start" {
		return releaseProcess(filepath.Join(dir, "exec.fifo"), state.Pid)
	}

	// With systemd, there is a unit to stop.
	return !slices.Contains(args, "--systemd-cgroup") && state.removeCgroups() && os.RemoveAll(dir) == nil
}

// runcState is a part of runc's state.json.
type runcState struct {
	Pid      int               `json:"init_process_pid"`
	Cgroups  map[string]string `json:"cgroup_paths"` // by controller; one entry on cgroup v2
	IntelRDT string            `json:"intel_rdt_path"`
	Config   struct {
		Hooks map[string][]json.RawMessage
	}
}

func (s *runcState) hasHooks() bool {
	for _, hooks := range s.Config.Hooks {
		if len(hooks) > 0 {
			return true
		}
	}
	return false
}

// removeCgroups reports whether it could remove all cgroups of the container. That proves that no process is left: the
// kernel refuses while a cgroup has processes or children.
func (s *runcState) removeCgroups() bool {
	if len(s.Cgroups) == 0 || s.IntelRDT != "" || !errors.Is(unix.Kill(s.Pid, 0), unix.ESRCH) {
		return false
	}

	// In this order, freezer goes before memory. Otherwise containerd's OOM watcher would leak a descriptor.
	for _, controller := range slices.Sorted(maps.Keys(s.Cgroups)) {
		if err := unix.Rmdir(s.Cgroups[controller]); err != nil && !errors.Is(err, unix.ENOENT) {
			return false
		}
	}

	return true
}

// releaseProcess lets a created process execute its command, and reports whether it did. The process waits for a
// reader of the FIFO, writes a byte and closes it. runc takes a container without the FIFO for started.
func releaseProcess(fifoPath string, pid int) bool {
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
