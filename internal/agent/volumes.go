package agent

import (
	"cmp"
	"context"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/link/protocol"
)

// Volumes looks after the volumes that the swarm keeps track of; see package keeper.
type Volumes interface {
	// Assign receives all volumes in which the node has a part. It must not block.
	Assign(volumes []protocol.Volume)
	// WaitUsable waits until a task may use the named volumes, and calls onWait with the reason for a long wait.
	WaitUsable(ctx context.Context, names []string, onWait func(reason string)) error
	// Claim returns an error unless a task with this [cluster.Task.Mark] may use the volume, which it may create.
	Claim(ctx context.Context, name string, labels map[string]string, mark string) error
	// AnnounceStart precedes each start of a task whose writes decide about a rollback. It may take a second.
	AnnounceStart(ctx context.Context, t *cluster.Task, containerID string)
}

// SwarmTime returns the leader's clock.
func (a *Agent) SwarmTime() time.Time { return a.clock.now() }

func (a *Agent) assignVolumes(f *protocol.Frame) {
	switch {
	case a.cfg.Volumes == nil:
	case f.Volumes != nil:
		a.cfg.Volumes.Assign(f.Volumes.All)
	case f.Complete:
		a.cfg.Volumes.Assign(nil)
	}
}

// waitForVolumes blocks until the task's volumes hold the data that the swarm expects. It precedes both the creation
// of a container, which would create an empty volume, and its start.
func (r *runner) waitForVolumes(taskCtx context.Context) error {
	t := r.currentTask()
	if r.agent.cfg.Volumes == nil || t.Spec.ContainerSpec == nil || len(t.Spec.ContainerSpec.Mounts) == 0 {
		return nil
	}

	c, err := template.Container(t, r.agent.files.templateNode())
	if err != nil {
		return err
	}

	var names []string
	for _, m := range c.Mounts {
		if m.Type == mount.TypeVolume {
			names = append(names, m.Source)
		}
	}

	onWait := func(reason string) { r.report(r.state(), r.message(), reason, nil) }
	return r.agent.cfg.Volumes.WaitUsable(taskCtx, names, onWait)
}

// claimVolumes keeps the volumes of a preview to its tasks, and those from all others.
func (r *runner) claimVolumes(ctx context.Context, t *cluster.Task, mounts []mount.Mount) error {
	for _, m := range mounts {
		if m.Type != mount.TypeVolume || m.Source == "" || r.agent.cfg.Volumes == nil {
			continue
		}

		labels := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Labels
		if err := r.agent.cfg.Volumes.Claim(ctx, m.Source, labels, t.Mark); err != nil {
			return err
		}
	}
	return nil
}
