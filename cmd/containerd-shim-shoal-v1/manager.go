package main

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/runc"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/containerd/v2/pkg/shim"
)

// fastStopManager is containerd's shim manager with a fast path for `delete`. containerd calls that after every
// container, and after a clean exit there is no need to run runc again.
type fastStopManager struct{ shim.Shim }

// Stop cleans up after a shim. It skips the full cleanup if runc has already deleted the container.
func (m fastStopManager) Stop(ctx context.Context, id string) (shim.StopStatus, error) {
	defer removeSocket(id)
	if st, ok := tryFastStop(ctx, id); ok {
		return st, nil
	}
	return m.Shim.Stop(ctx, id)
}

// removeSocket removes the socket that a killed shim leaves behind.
func removeSocket(id string) {
	cwd, err := os.Getwd()
	if err != nil {
		return
	}

	b, err := os.ReadFile(filepath.Join(filepath.Dir(cwd), id, "bootstrap.json"))
	var bootstrap struct {
		Address string `json:"address"`
	}
	if err != nil || json.Unmarshal(b, &bootstrap) != nil || bootstrap.Address == "" {
		return
	}

	_ = shim.RemoveSocket(bootstrap.Address) // already gone after a clean exit
}

// tryFastStop unmounts the rootfs and returns the recorded exit, provided that runc has deleted the container.
func tryFastStop(ctx context.Context, id string) (st shim.StopStatus, ok bool) {
	cwd, err := os.Getwd()
	if err != nil {
		return st, false
	}

	ns, err := namespaces.NamespaceRequired(ctx)
	if err != nil {
		return st, false
	}

	bundle := filepath.Join(filepath.Dir(cwd), id)
	opts, err := runc.ReadOptions(bundle)
	if err != nil || opts.GetRoot() == "" {
		return st, false
	}
	if _, err := os.Stat(filepath.Join(opts.Root, ns, id)); !os.IsNotExist(err) {
		return st, false
	}

	e, err := runc.ReadExitStatus(bundle)
	if err != nil {
		return st, false // it never ran, or was killed with its shim
	}
	if err := mount.UnmountRecursive(filepath.Join(bundle, "rootfs"), 0); err != nil {
		return st, false
	}

	if e.Timestamp.IsZero() {
		e.Timestamp = time.Now()
	}

	return shim.StopStatus{Pid: e.Pid, ExitStatus: e.Status, ExitedAt: e.Timestamp}, true
}
