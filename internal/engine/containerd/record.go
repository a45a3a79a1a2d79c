package containerd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	tasktypes "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/typeurl/v2"
	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"
	"google.golang.org/protobuf/types/known/anypb"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/images"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/ledger"
)

// recordExtension is the key and type URL under which containerd's record holds a [ledger.Container] as JSON.
const recordExtension = "dev.shoal.container.v1"

func encodeRecord(c *ledger.Container) (map[string]typeurl.Any, error) {
	b, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}
	return map[string]typeurl.Any{recordExtension: &anypb.Any{TypeUrl: recordExtension, Value: b}}, nil
}

// decodeRecord decodes the record of the container id.
func decodeRecord(id string, data []byte) (ledger.Container, error) {
	var c ledger.Container
	if err := json.Unmarshal(data, &c); err != nil {
		return c, fmt.Errorf("the record of container %s is damaged: %w", id, err)
	}
	if c.ID != id || c.Config == nil || c.HostConfig == nil {
		return c, fmt.Errorf("the record of container %s is damaged: it lacks the ID or the settings", id)
	}

	return c, nil
}

// loadRecord returns the container that rec holds. If that is damaged, it returns a placeholder, so that users can
// see, stop and remove the container.
func (e *Engine) loadRecord(rec containers.Container, running bool) ledger.Container {
	c, err := decodeRecord(rec.ID, rec.Extensions[recordExtension].GetValue())
	if err == nil {
		return c
	}

	e.cfg.OnDamage.Report(err, "the container can only be stopped and removed, and counts as a user of every volume",
		"shoal rm --force "+rec.ID)
	e.volumes.SetUserOfAll(rec.ID, true)

	c = ledger.Container{
		ID:         rec.ID,
		Name:       fmt.Sprintf("damaged-%.12s", rec.ID),
		Created:    rec.CreatedAt,
		Config:     &container.Config{Image: rec.Image},
		HostConfig: &container.HostConfig{},
		Dir:        e.cfg.containerDir(rec.ID),
		State:      ledger.State{Status: container.StateDead, StartedAt: rec.UpdatedAt},
		Damaged:    true,
	}
	if running {
		c.State.Status = container.StateRunning
	}

	return c
}

// createRecord stores the record of a new container.
func (e *Engine) createRecord(ctx context.Context, c *ledger.Container, image, runtimePath string) error {
	ext, err := encodeRecord(c)
	if err != nil {
		return err
	}

	runtime, err := typeurl.MarshalAny(e.cfg.runtimeOptions(runtimePath))
	if err != nil {
		return err
	}

	spec, err := typeurl.MarshalAny(&specs.Spec{}) // containerd requires a spec; each start saves the real one
	if err != nil {
		return err
	}

	_, err = e.containers.Create(ctx, containers.Container{
		ID:          c.ID,
		Image:       image,
		Snapshotter: images.Snapshotter,
		SnapshotKey: c.ID,
		Spec:        spec,
		Extensions:  ext,
		Labels:      imageGCLabels(c),
		Runtime:     containers.RuntimeInfo{Name: e.cfg.ShimPath, Options: runtime},
	})
	return err
}

// saveRecord updates a container's record and, unless spec is nil, its OCI spec.
func (e *Engine) saveRecord(ctx context.Context, c *ledger.Container, spec *specs.Spec) error {
	if c.Damaged { // keep the original, which another version may be able to read
		return nil
	}

	ext, err := encodeRecord(c)
	if err != nil {
		return err
	}

	rec := containers.Container{ID: c.ID, Extensions: ext}
	fields := []string{"extensions." + recordExtension}
	if spec != nil {
		rec.Spec, err = typeurl.MarshalAny(spec)
		if err != nil {
			return err
		}

		fields = append(fields, "spec")
	}

	_, err = e.containers.Update(ctx, rec, fields...)
	return err
}

// loadContainers loads all records into the ledger, applies what happened while the daemon was down and removes
// leftovers.
func (e *Engine) loadContainers(ctx context.Context) error {
	list, err := e.containers.List(ctx)
	if err != nil {
		return fmt.Errorf("list containers: %w", err)
	}

	tasks, err := e.tasks.Adopt(ctx)
	if err != nil {
		return fmt.Errorf("take over running containers: %w", err)
	}

	e.stopLostContainers(ctx)

	known := map[string]bool{}
	for _, rec := range list {
		if rec.Extensions[recordExtension] == nil {
			e.cfg.Log.Warn("ignoring a containerd container that Shoal did not create", "container", rec.ID)
			continue
		}

		c := e.loadRecord(rec, isAlive(tasks[rec.ID]))
		known[c.ID] = true
		if !c.Damaged && !isAlive(tasks[c.ID]) {
			if err := e.restoreDirs(ctx, &c); err != nil {
				e.cfg.Log.Warn("cannot restore the directories of a container", "container", c.ID, "error", err)
			}
		}

		e.ledger.Add(&c, "")
		e.volumes.RestoreRefs(c.ID, c.Mounts, c.Running())
		if !c.Running() && c.UsesSandbox() { // the daemon may have crashed between the exit and the detach
			if err := e.cfg.Sandboxes.Detach(ctx, c.ID); err != nil {
				e.cfg.Log.Warn("cannot detach a container from the network", "container", c.ID, "error", err)
			}
		}

		if c.Running() {
			e.reconcileRecord(ctx, &c, tasks[c.ID])
		}
	}

	for id, task := range tasks {
		if !isAlive(task) { // the previous daemon may have failed to delete it
			e.deleteTask(ctx, id)
		}
	}

	if err := e.volumes.UnmountUnused(); err != nil {
		e.cfg.Log.Warn("cannot unmount unused volumes", "error", err)
	}

	if err := e.removeOrphanedShm(); err != nil {
		e.cfg.Log.Warn("cannot unmount unused shared memory", "error", err)
	}

	return errors.Join(e.removeOrphanedDirs(known), e.removeOrphanedSecrets(known))
}

// isAlive reports whether an adopted task, which may be nil, has a main process.
func isAlive(task *taskapi.StateResponse) bool {
	return task != nil && task.Status != tasktypes.Status_STOPPED
}

// reconcileRecord updates a container that is recorded as running to its actual state. task is nil if it has none.
func (e *Engine) reconcileRecord(ctx context.Context, c *ledger.Container, task *taskapi.StateResponse) {
	exit, err := shimdata.ReadExit(e.exitPath(c.ID))
	switch {
	case err == nil:
		e.recordExit(ctx, c, exit)
	case isAlive(task):
		updated := *c
		updated.State.Pid = int(task.Pid)

		switch task.Status {
		case tasktypes.Status_RUNNING:
			updated.State.Status = container.StateRunning
		case tasktypes.Status_PAUSED, tasktypes.Status_PAUSING:
			updated.State.Status = container.StatePaused
		}

		// The netns outlives the daemon, but the network layer may have forgotten the container.
		if c.State.Sandbox.NetNS != "" {
			updated.State.Sandbox, err = e.restoreNetwork(ctx, c)
			if err != nil {
				e.cfg.Log.Warn("cannot attach a running container to the network", "container", c.ID, "error", err)
				updated.State.Sandbox = c.State.Sandbox
			}
		}

		e.ledger.Put(&updated)
	case task != nil: // it has just exited, or the disk is full
		e.recordExit(ctx, c, shimdata.Exit{Code: int(task.ExitStatus), At: task.ExitedAt.AsTime()})
	default: // the host rebooted or the shim died
		e.recordExit(ctx, c, shimdata.Exit{Code: exitUnknown, At: time.Now()})
	}
}

// restoreNetwork attaches a container that kept running while the daemon was down.
func (e *Engine) restoreNetwork(ctx context.Context, c *ledger.Container) (engine.Sandbox, error) {
	a, err := c.Attachment()
	if err != nil {
		return engine.Sandbox{}, err
	}

	a.Restoring = true
	return e.cfg.Sandboxes.Attach(ctx, c.ID, a)
}

// removeOrphanedDirs removes container directories left by an interrupted create or remove.
func (e *Engine) removeOrphanedDirs(known map[string]bool) error {
	dir := filepath.Join(e.cfg.Root, "containers")
	list, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	for _, d := range list {
		if !known[d.Name()] {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, d.Name())))
		}
	}

	return err
}
