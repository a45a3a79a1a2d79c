package main

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/crun"
	"shoal.dev/shoal/internal/lib/release"
)

// runtimeState holds the parts of a runtime's record of a container with which the shim does the work of `start` and
// `delete` itself. That work is far less than that of launching the runtime.
type runtimeState struct {
	pid     int
	cgroups []string
	// scopeFile is systemd's file for the container's scope, or "" if none is known.
	scopeFile string
	// release lets the created process execute its command, and reports whether it could.
	release func() bool
}

// readState returns the record of a created container, or nil if only the runtime can handle it.
func (r *ociRuntime) readState() *runtimeState {
	switch filepath.Base(r.program) {
	case string(release.Runc), release.Runc.FileName():
		return readRuncState(r.stateDir())
	case crun.Name:
		return readCrunState(r.stateDir(), cgroupRoot)
	}
	return nil
}

func (r *ociRuntime) stateDir() string { return filepath.Join(r.root, r.id) }

// startDirectly does the work of `start`, and reports whether it could.
func (r *ociRuntime) startDirectly() bool { return r.state != nil && r.state.release() }

// deleteDirectly does the work of `delete`, and reports whether it could.
func (r *ociRuntime) deleteDirectly() bool {
	if r.state == nil {
		return false
	}
	if r.systemd && !awaitScopeEnd(r.state.scopeFile) {
		return false
	}
	return r.state.removeCgroups() && os.RemoveAll(r.stateDir()) == nil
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
