package shims

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	tasktypes "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"
)

// maxAdoptions is how many tasks are adopted at once. Each may run the OCI runtime.
const maxAdoptions = 32

// Adopt takes over the tasks of the previous daemon and returns their states by container ID. It deletes tasks that
// have lost their shim or never started. A task whose shim does not respond is kept, with the status UNKNOWN.
//
// Adopted shims get no new tasks, because they may be of another version.
func (m *Manager) Adopt(ctx context.Context) (map[string]*taskapi.StateResponse, error) {
	bundles, err := os.ReadDir(m.cfg.BundlesDir())
	if err != nil {
		return nil, err
	}

	var (
		group  errgroup.Group
		mu     sync.Mutex
		states = map[string]*taskapi.StateResponse{}
	)
	group.SetLimit(maxAdoptions)

	for _, entry := range bundles {
		group.Go(func() error {
			state, err := m.adoptTask(ctx, entry.Name())
			if state != nil {
				mu.Lock()
				defer mu.Unlock()
				states[entry.Name()] = state
			}
			return err
		})
	}

	if err := group.Wait(); err != nil {
		return nil, err
	}

	return states, m.removeUnusedSockets()
}

// adoptTask connects to a task's shim and returns its state, or nil if there is no task to keep.
func (m *Manager) adoptTask(ctx context.Context, id string) (*taskapi.StateResponse, error) {
	t := &task{bundle: m.cfg.bundle(id)}
	t.mu.Lock()
	defer t.mu.Unlock()

	t.bundle.loadSocketPath()
	t.stopLog, _ = forwardLog(t.bundle.path(logFile), m.cfg.Log) // exists if containerd started the shim

	err := m.connect(t)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
		m.cfg.Log.Warn("the shim of a container is gone", "container", id, "error", err)
		m.destroy(t)
		return nil, nil
	}
	if err != nil { // no proof that the shim is dead
		t.disconnect()
		return nil, fmt.Errorf("connect to the shim of container %s: %w", id, err)
	}

	state, err := m.State(ctx, id, "")
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case errdefs.IsNotFound(err), state.GetStatus() == tasktypes.Status_CREATED:
		m.cfg.Log.Warn("the previous daemon stopped while it started or removed a container", "container", id)
		m.abortCreate(ctx, t)
		return nil, nil
	case err != nil:
		m.cfg.Log.Warn("the shim of a container does not respond", "container", id, "error", err)
		return &taskapi.StateResponse{Pid: uint32(t.bundle.readPid())}, nil
	}

	return state, nil
}

// removeUnusedSockets removes all sockets but those of tasks.
func (m *Manager) removeUnusedSockets() error {
	used := map[string]bool{}
	for _, t := range m.tasks.Range {
		used[filepath.Base(t.(*task).bundle.socket)] = true
	}

	entries, err := os.ReadDir(m.cfg.socketsDir())
	for _, entry := range entries {
		if entry.Type() == fs.ModeSocket && !used[entry.Name()] {
			err = errors.Join(err, removeIfExists(filepath.Join(m.cfg.socketsDir(), entry.Name())))
		}
	}

	return err
}
