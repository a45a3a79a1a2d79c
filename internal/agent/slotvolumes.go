package agent

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/engine"
)

// prepareSlotVolumes completes the slot volumes of a task in spec. One that the node lacks gets the data that the slot's
// last container had there in an anonymous volume.
func (r *runner) prepareSlotVolumes(taskCtx context.Context, t *cluster.Task, spec *engine.Spec) error {
	if !t.KeepsData && len(cluster.SlotVolumePaths(t.ServiceName, &t.Spec)) == 0 {
		return nil
	}

	volumes, err := r.listSlotVolumes(taskCtx, t, spec.Config.Image)
	if err != nil {
		return err
	}

	for _, m := range volumes {
		existing, err := r.agent.cfg.Engine.InspectVolume(taskCtx, m.Source)
		switch {
		case errdefs.IsNotFound(err):
			if err := r.adopt(taskCtx, m); err != nil {
				return err
			}
		case err != nil:
			return err
		case existing.Labels[cluster.LabelStack] != t.Labels[cluster.LabelStack]:
			continue // the fence has seen only the volumes in the task's spec
		}

		isReplaced := func(other mount.Mount) bool { return other.Target == m.Target }
		spec.HostConfig.Mounts = append(slices.DeleteFunc(slices.Clone(spec.HostConfig.Mounts), isReplaced), m)
	}
	return nil
}

// listSlotVolumes returns a task's slot volumes under their final names: those in its spec and, if it keeps data, those
// that only its image tells of.
func (r *runner) listSlotVolumes(ctx context.Context, t *cluster.Task, image string) ([]mount.Mount, error) {
	c := *t.Spec.ContainerSpec
	if t.KeepsData {
		ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
		defer cancel()

		img, err := r.agent.cfg.Engine.InspectImage(ctx, image, nil)
		if err != nil {
			return nil, err
		}

		var declared []string
		if img.Config != nil {
			declared = slices.Collect(maps.Keys(img.Config.Volumes))
		}
		c.Mounts = cluster.WithSlotVolumes(t.ServiceName, t.Labels[cluster.LabelStack], &c, declared)
	}

	only := cluster.ShallowCopy(t)
	only.Spec.ContainerSpec = &swarm.ContainerSpec{
		Mounts: slices.DeleteFunc(slices.Clone(c.Mounts), func(m mount.Mount) bool {
			return !cluster.IsSlotVolume(t.ServiceName, m)
		}),
	}

	expanded, err := template.Container(only, r.agent.files.templateNode())
	if err != nil {
		return nil, err
	}
	return expanded.Mounts, nil
}

// adopt gives a slot volume's name to the anonymous volume at its path in the slot's last container, once that has exited.
func (r *runner) adopt(ctx context.Context, m mount.Mount) error {
	if err := r.waitForAnonymousVolume(ctx, m.Target); err != nil {
		return err
	}

	last := r.findLastInSlot()
	if last == nil || r.currentTask().Mark != "" { // a preview takes only volumes that were created for it
		return nil
	}

	select {
	case <-last.stopped:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	info, err := r.inspectByName(ctx, taskName(last.currentTask()))
	if err == nil {
		for _, point := range info.Mounts {
			if point.Type == mount.TypeVolume && point.Destination == path.Clean(m.Target) {
				labels := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Labels
				err = r.agent.cfg.Engine.NameVolume(ctx, point.Name, m.Source, labels)
			}
		}
	}
	if errdefs.IsNotFound(err) || errdefs.IsAlreadyExists(err) { // its removal has come first, and done the same
		return nil
	}
	return err
}

// findLastInSlot returns the newest runner of the task's slot that has run and is not meant to any more, or nil.
func (r *runner) findLastInSlot() (last *runner) {
	r.agent.mu.Lock()
	defer r.agent.mu.Unlock()

	own := r.currentTask()
	for _, other := range r.agent.runners {
		t, deleted, _ := other.watchTask()
		hasRun := !t.RunningAt.IsZero() || other.hasStarted.Load()
		if t.ServiceName != own.ServiceName || t.Slot != own.Slot || t.IsSide() || own.IsSide() ||
			!hasRun || t.WantsToRun() && !deleted {
			continue
		}
		if last == nil || t.CreatedAt.After(last.currentTask().CreatedAt) {
			last = other
		}
	}
	return last
}

// keepAnonymousData makes slot volumes of the anonymous ones of a container that is removed with its service, and was
// started before there were any.
func (r *runner) keepAnonymousData(ctx context.Context) {
	t := cluster.ShallowCopy(r.currentTask())
	isWanted := cluster.WantsSlotVolumes(&swarm.ServiceSpec{Annotations: t.Annotations}) && t.JobIteration == nil
	if !isWanted || t.KeepsData || t.IsCanary() || t.Spec.ContainerSpec == nil || t.DesiredState != swarm.TaskStateRemove ||
		r.findLastInSlot() != r {
		return
	}

	t.KeepsData = true
	info, err := r.inspectContainer(ctx)
	if err == nil {
		spec := engine.Spec{Config: &container.Config{Image: info.Image}, HostConfig: &container.HostConfig{}}
		err = r.prepareSlotVolumes(ctx, t, &spec)
	}
	if err != nil {
		r.log.Warn("cannot keep the data of the task's anonymous volumes", "error", err)
	}
}
