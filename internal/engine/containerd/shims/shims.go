// Package shims starts the shim processes that supervise containers, and calls them.
//
// It takes the place of containerd's task service, which runs the shim's program three times for every container.
// Here, several containers share one shim. Each still has a bundle, a socket path and a connection of its own, in
// containerd's layout, so a daemon that uses containerd's task service can take over the containers, and the reverse.
//
// A "task" is one run of a container. Callers must not create or delete the same task concurrently.
package shims

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/api/types/runc/options"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/containerd/ttrpc"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

const (
	queryTimeout   = 10 * time.Second // for calls that a shim answers from memory
	spawnTimeout   = 2 * time.Minute
	cleanupTimeout = 30 * time.Second
	// cancelDelay lets a creation finish although its caller has canceled. A whole container is easier to remove.
	cancelDelay = 5 * time.Second
)

// Config configures a [Manager].
type Config struct {
	Program   string // absolute path of the shim
	State     string // the engine's state directory
	Namespace string // containerd's; the contexts of all calls must carry it
	Events    string // the socket to which shims publish exits
	Capacity  int    // the most tasks that share a shim
	Log       *slog.Logger
}

// Manager holds the tasks of one engine. It is safe for concurrent use.
type Manager struct {
	cfg     Config
	pool    *pool
	losses  chan Loss
	stopLog func()

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc

	tasks sync.Map // container ID to *task
}

// Loss reports a task that ended because its shim died. The task is already deleted.
type Loss struct {
	ID   string
	Exit shimdata.Exit
}

// task is the connection to the shim of one container.
type task struct {
	bundle  bundle
	shim    *shim  // nil if a previous daemon started it
	stopLog func() // nil unless the shim logs to the bundle
	conn    *ttrpc.Client
	api     taskapi.TTRPCTaskService

	mu      sync.Mutex // held while the task is created or removed
	removed bool
}

// Open returns a Manager without tasks. Call [Manager.Adopt] before creating any.
func Open(ctx context.Context, cfg Config) (*Manager, error) {
	for _, dir := range []string{cfg.BundlesDir(), cfg.socketsDir()} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}

	if err := createFIFO(cfg.logPath()); err != nil {
		return nil, err
	}

	stopLog, err := forwardLog(cfg.logPath(), cfg.Log)
	if err != nil {
		return nil, err
	}

	m := &Manager{cfg: cfg, losses: make(chan Loss), stopLog: stopLog}
	m.pool = &pool{capacity: cfg.Capacity, spawn: cfg.spawnShim}
	m.ctx, m.cancel = context.WithCancel(context.WithoutCancel(ctx))
	return m, nil
}

// Close disconnects from all shims. Shims with tasks keep running.
func (m *Manager) Close() {
	m.cancel()
	for _, t := range m.tasks.Range {
		t.(*task).disconnect()
	}

	m.pool.close()
	m.stopLog()
}

// Losses returns the channel of lost tasks. A loss is kept until it is received.
func (m *Manager) Losses() <-chan Loss { return m.losses }

// Rootfs returns the mount point of a task's root filesystem.
func (m *Manager) Rootfs(id string) string { return m.cfg.bundle(id).rootfs() }

// Request describes a task to create.
type Request struct {
	ID      string
	Spec    *specs.Spec
	Rootfs  []mount.Mount
	Runtime *options.Options
	Output  shimdata.Target
	// Service, if set, names a set of replicas, which are spread over shims.
	Service string
}

// Create creates a task, whose process waits for [Manager.Start]. It leaves nothing behind if it fails.
func (m *Manager) Create(ctx context.Context, r Request) error {
	runtime, err := typeurl.MarshalAnyToProto(r.Runtime)
	if err != nil {
		return err
	}
	if m.find(r.ID) != nil {
		return fmt.Errorf("task %s: %w", r.ID, errdefs.ErrAlreadyExists)
	}

	t, err := m.findShim(ctx, r)
	if err != nil {
		return fmt.Errorf("failed to start shim: %w", err)
	}
	defer t.mu.Unlock()

	createCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(cancelDelay, cancel) })
	defer stop()

	_, err = t.api.Create(createCtx, &taskapi.CreateTaskRequest{
		ID:       r.ID,
		Bundle:   t.bundle.dir,
		Rootfs:   mount.ToProto(r.Rootfs),
		Terminal: r.Spec.Process.Terminal,
		Stdout:   r.Output.URL(),
		Options:  runtime,
	})
	if err != nil {
		m.abortCreate(ctx, t)
		return fmt.Errorf("failed to create shim task: %w", nativeError(err))
	}

	return nil
}

// findShim returns a new task, locked and connected to a shim that responds. It skips shims that have died or hang.
func (m *Manager) findShim(ctx context.Context, r Request) (*task, error) {
	for {
		s, fresh, err := m.pool.acquire(r.ID, r.Service, needsOwnShim(r.Spec))
		if err != nil {
			return nil, err
		}

		timeout := queryTimeout
		if fresh {
			timeout = spawnTimeout
		}

		t, err := m.joinShim(ctx, r, s, timeout)
		if err == nil || fresh || ctx.Err() != nil {
			return t, err
		}
	}
}

// joinShim writes the bundle of a new task and connects it to s. On failure, it retires s.
func (m *Manager) joinShim(ctx context.Context, r Request, s *shim, timeout time.Duration) (*task, error) {
	t := &task{bundle: m.cfg.bundle(r.ID), shim: s}
	t.mu.Lock()

	err := t.bundle.write(r.Spec, m.cfg.Program, s.socket)
	if err == nil {
		err = m.connect(t)
	}
	if err == nil {
		err = t.ping(ctx, timeout)
	}
	if err != nil {
		m.pool.retire(s)
		m.release(t)
		t.mu.Unlock()
		return nil, err
	}

	return t, nil
}

// abortCreate removes a task whose creation has failed or timed out. The caller holds t.mu.
func (m *Manager) abortCreate(ctx context.Context, t *task) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()

	if err := m.deleteLocked(ctx, t); err != nil {
		m.pool.retire(t.shim)
		m.destroy(t)
	}
}

// Delete deletes a task, if it exists, and waits until all its output is in the log. It can be retried after an error.
func (m *Manager) Delete(ctx context.Context, id string) error {
	t := m.find(id)
	if t == nil {
		return nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	if t.removed {
		return nil
	}
	return m.deleteLocked(ctx, t)
}

func (m *Manager) deleteLocked(ctx context.Context, t *task) error {
	_, err := t.api.Delete(ctx, &taskapi.DeleteRequest{ID: t.bundle.id})
	err = nativeError(err)

	switch {
	case err == nil:
		m.release(t)
	case errdefs.IsNotFound(err) && m.ctx.Err() == nil: // the runtime may know more than the shim
		m.destroy(t)
	default:
		return err
	}

	return nil
}

// handleDisconnect ends a task whose shim has died, since nothing would read its output or notice its exit.
func (m *Manager) handleDisconnect(t *task) {
	t.mu.Lock()
	if t.removed || m.ctx.Err() != nil {
		t.mu.Unlock()
		return
	}

	m.cfg.Log.Error("the shim of a container has died; killing the container", "container", t.bundle.id)
	m.pool.retire(t.shim)

	loss := Loss{ID: t.bundle.id, Exit: t.bundle.readExit()}
	m.destroy(t)
	t.mu.Unlock()

	select {
	case m.losses <- loss:
	case <-m.ctx.Done():
	}
}

// destroy kills and releases a task without the help of its shim. The caller holds t.mu.
func (m *Manager) destroy(t *task) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(m.ctx), cleanupTimeout)
	defer cancel()

	if err := t.bundle.deleteContainer(ctx, m.cfg.Namespace); err != nil {
		m.cfg.Log.Warn("the runtime cannot delete a container", "container", t.bundle.id, "error", err)
	}

	m.release(t)
}

// release frees the place, the connection and the bundle of a task that has no processes. The caller holds t.mu.
func (m *Manager) release(t *task) {
	t.removed = true
	if t.shim != nil {
		m.pool.release(t.shim, t.bundle.id)
	} else if t.api != nil {
		requestShutdown(t.api)
	}

	t.disconnect()
	if err := t.bundle.remove(); err != nil {
		m.cfg.Log.Warn("cannot remove the bundle of a container", "container", t.bundle.id, "error", err)
	}

	m.tasks.CompareAndDelete(t.bundle.id, t)
}

// connect dials the task's shim and registers the task. The caller holds t.mu.
func (m *Manager) connect(t *task) (err error) {
	t.conn, err = dialShim(t.bundle.socket, ttrpc.WithOnClose(func() { m.handleDisconnect(t) }))
	if err != nil {
		return err
	}

	t.api = taskapi.NewTTRPCTaskClient(t.conn)
	m.tasks.Store(t.bundle.id, t)
	return nil
}

// find returns a container's task, or nil.
func (m *Manager) find(id string) *task {
	v, _ := m.tasks.Load(id)
	t, _ := v.(*task)
	return t
}

func (t *task) ping(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	_, err := t.api.Connect(ctx, &taskapi.ConnectRequest{ID: t.bundle.id})
	if errors.Is(err, ttrpc.ErrClosed) {
		return errors.New("it has exited; see the daemon's log")
	}
	return err
}

func (t *task) disconnect() {
	if t.conn != nil {
		t.conn.Close()
	}
	if t.stopLog != nil {
		t.stopLog()
	}
}
