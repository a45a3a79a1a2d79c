package deploy

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// worldWritable is the mode of /tmp.
const worldWritable = 0o1777

// setTmpfsModes obeys `mode=1777` in `tmpfs`. Clients up to 0.5.0 dropped that option, so a deployed mount gets it only
// together with another image, and an unchanged file replaces no task. The images must have been built.
func (d *Deployment) setTmpfsModes(context.Context) error {
	if !d.behavior.ObeysComposeKeys {
		return nil
	}

	for _, spec := range d.stack.Services {
		service, old := strings.TrimPrefix(spec.Name, d.stack.Name+"_"), d.current[spec.Name].Spec
		mounts := spec.TaskTemplate.ContainerSpec.Mounts
		for i, m := range mounts {
			switch {
			case m.Type != mount.TypeTmpfs || !d.stack.IsWorldWritable(service, m.Target):
			case hasTmpfsWithoutMode(&old, m.Target) && keepsImage(&old, &spec):
				d.progress.Warnf("service %s: the tmpfs %s gets mode=1777 with the next image: to apply it now, write "+
					"`{type: tmpfs, target: %[2]s, tmpfs: {mode: 01777}}` under volumes instead", service, m.Target)
			default:
				mounts[i].TmpfsOptions = cmp.Or(m.TmpfsOptions, &mount.TmpfsOptions{})
				mounts[i].TmpfsOptions.Mode = worldWritable
			}
		}
	}
	return nil
}

func hasTmpfsWithoutMode(spec *swarm.ServiceSpec, target string) bool {
	c := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	return slices.ContainsFunc(c.Mounts, func(m mount.Mount) bool {
		return m.Type == mount.TypeTmpfs && m.Target == target && (m.TmpfsOptions == nil || m.TmpfsOptions.Mode == 0)
	})
}

// keepsImage reports whether spec has old's build or, if it has no build, names the same image.
func keepsImage(old, spec *swarm.ServiceSpec) bool {
	if id := cluster.SwarmImageID(cluster.ImageOf(spec)); id != "" {
		return id == cluster.SwarmImageID(cluster.ImageOf(old))
	}
	return old.Labels[convert.LabelImage] == spec.Labels[convert.LabelImage]
}
