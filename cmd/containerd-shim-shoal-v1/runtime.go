package main

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/containerd/go-runc"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/crun"
)

// runtimeMonitor runs the OCI runtime for go-runc. In the common case it does the work of runc's and crun's `start` and
// `delete` itself, which is far less than that of launching them. At any surprise it runs the runtime after all.
type runtimeMonitor struct {
	runc.ProcessMonitor
	crun *sealedProgram
}

// StartLocked starts cmd, unless it can do without. go-runc then calls Wait from the same goroutine.
func (m runtimeMonitor) StartLocked(cmd *exec.Cmd) (exits chan runc.Exit, err error) {
	if emulateRuntime(cmd.Args) {
		return nil, nil
	}

	cmd.Env = append(cmd.Env, "GOMAXPROCS=1") // runc mostly waits for the kernel

	// crun leaves an exec in crun's process group. If that were the shim's, "kill 0" in the exec would end the shim.
	cmd.SysProcAttr.Setsid = true

	// The runtime is killed when the thread that started it exits. Mounting another container's many layers discards
	// a thread, so keep this one until Wait.
	runtime.LockOSThread()
	if runtimeArgs(cmd.Args).program() == crun.Name {
		exits, err = m.startCrun(cmd)
	} else {
		exits, err = m.Start(cmd)
	}
	if err != nil {
		runtime.UnlockOSThread()
	}

	return exits, err
}

// Wait returns the exit code of cmd.
func (m runtimeMonitor) Wait(cmd *exec.Cmd, exits chan runc.Exit) (int, error) {
	if cmd.Process != nil { // not emulated
		code, err := m.ProcessMonitor.Wait(cmd, exits)
		_ = cmd.Process.Release() // the reaper has waited for it, so package os still holds its pidfd
		runtime.UnlockOSThread()
		if code != 0 || err != nil {
			return code, err
		}
	}

	switch args := runtimeArgs(cmd.Args); {
	case args.program() == crun.Name && slices.Contains(args, "create"):
		return 0, confineLikeRunc(args)
	case slices.Contains(args, "delete"):
		removeRootfs(filepath.Dir(args.flag("--log")))
	}

	return 0, nil
}

// removeRootfs unmounts the root filesystem in a bundle and removes its mount point. If that fails, containerd does it,
// but only after parsing the host's mount table, which grows with every container.
func removeRootfs(bundle string) {
	rootfs := filepath.Join(bundle, "rootfs")
	if unix.Unmount(rootfs, unix.UMOUNT_NOFOLLOW) == nil {
		_ = unix.Rmdir(rootfs)
	}
}

// runtimeArgs is a command line of go-runc: PROGRAM --root DIR --log BUNDLE/log.json [FLAGS] VERB [FLAGS] ID.
type runtimeArgs []string

func (a runtimeArgs) program() string { return filepath.Base(a[0]) }

// flag returns the value of a flag, or "".
func (a runtimeArgs) flag(name string) string {
	if i := slices.Index(a[:len(a)-1], name); i >= 0 {
		return a[i+1]
	}
	return ""
}

// runtimeState holds the parts of a runtime's record of a container that the shim uses.
type runtimeState struct {
	pid int
	// cgroups is sorted by controller. Unless freezer goes before memory, containerd's OOM watcher leaks a descriptor.
	cgroups []string
	// release lets the created process execute its command, and reports whether it could.
	release func() bool
}

// emulateRuntime carries out a `start` or `delete` without flags, and reports whether that has succeeded.
func emulateRuntime(args runtimeArgs) bool {
	root := args.flag("--root")
	if root == "" {
		return false
	}

	dir := filepath.Join(root, args[len(args)-1])
	switch verb := args[len(args)-2]; {
	case verb == "start":
		state := readRuntimeState(args.program(), dir)
		return state != nil && state.release()
	case verb == "delete" && !slices.Contains(args, "--systemd-cgroup"): // with systemd, there is a unit to stop
		state := readRuntimeState(args.program(), dir)
		return state != nil && state.removeCgroups() && os.RemoveAll(dir) == nil
	}

	return false
}

func readRuntimeState(program, dir string) *runtimeState {
	switch program {
	case "runc":
		return readRuncState(dir)
	case crun.Name:
		return readCrunState(dir, cgroupRoot)
	}
	return nil
}

// removeCgroups reports whether it could remove all cgroups of the container. That proves that no process is left: the
// kernel refuses while a cgroup has processes or children.
func (s *runtimeState) removeCgroups() bool {
	if len(s.cgroups) == 0 || s.pid <= 0 || !errors.Is(unix.Kill(s.pid, 0), unix.ESRCH) {
		return false
	}

	for _, dir := range s.cgroups {
		if err := unix.Rmdir(dir); err != nil && !errors.Is(err, unix.ENOENT) {
			return false
		}
	}

	return true
}

func readJSON(path string, v any) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, v)
}
