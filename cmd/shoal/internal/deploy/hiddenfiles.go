package deploy

import (
	"context"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// warnOfHiddenFiles names the volumes into whose paths a new build has copied files. Only a new volume gets the image's
// files, so the tasks would go on with those of an earlier build, although the revision is live.
func warnOfHiddenFiles(
	ctx context.Context, s session, stack *compose.Stack, before deployed.Stack, jobs []*build.Job,
) {
	listVolumes := sync.OnceValue(func() (known []cluster.VolumeStatus) {
		// A failure costs only the warning.
		_, _ = daemon.DoJSON(ctx, s.cli, http.MethodGet, shoalapi.PathVolumes, daemon.MaxLongResponse, &known)
		return known
	})

	specs := specsByName(stack.Services)
	for _, job := range jobs {
		for _, service := range job.Services {
			spec, isIncluded := specs[stack.Name+"_"+service]
			old := before.Services[spec.Name].Spec
			if !isIncluded || cluster.ImageOf(&spec) == cluster.ImageOf(&old) {
				continue
			}

			var warned []string
			for _, destination := range job.ListDestinations() {
				volume := findHidingVolume(&spec, &old, destination, listVolumes())
				if volume == nil || slices.Contains(warned, volume.Name) {
					continue
				}

				warned = append(warned, volume.Name)
				s.out.Warnf("%s will not see what its new build has copied to %s, since the volume %s keeps "+
					"its old files there: copy them to a path outside the volume. If it holds no data, you can "+
					"instead remove the service, run 'shoal --node %s volume rm %[3]s', and deploy again",
					service, destination, volume.Name, volume.Home)
			}
		}
	}
}

// findHidingVolume returns the existing volume that a service's tasks have at a path, or nil. old is the deployed spec,
// which is zero for a new service.
func findHidingVolume(spec, old *swarm.ServiceSpec, at string, known []cluster.VolumeStatus) *cluster.VolumeStatus {
	stack, hadPaths := spec.Labels[cluster.LabelStack], cluster.SlotVolumePaths(old.Name, &old.TaskTemplate)
	for dir := at; dir != "/"; dir = path.Dir(dir) {
		isDir := func(p string) bool { return path.Clean(p) == dir }
		isThere := func(m mount.Mount) bool { return isDir(m.Target) }

		// Only the manager reads the image. After a removal, the slot volume that is left shows its VOLUME.
		isDeclared := old.Name == "" || slices.ContainsFunc(hadPaths, isDir)
		mounts := spec.TaskTemplate.ContainerSpec.Mounts
		isWritten := slices.ContainsFunc(mounts, isThere)
		if cluster.WantsSlotVolumes(spec) && (isDeclared || isWritten) {
			mounts = cluster.WithSlotVolumes(spec.Name, stack, spec.TaskTemplate.ContainerSpec, []string{dir})
		}

		i := slices.IndexFunc(mounts, isThere)
		if i < 0 {
			continue
		}

		name := strings.Replace(mounts[i].Source, "{{.Task.Slot}}", "1", 1)
		if k := slices.IndexFunc(known, func(v cluster.VolumeStatus) bool { return v.Name == name }); k >= 0 {
			return &known[k]
		}
		if isWritten { // that mount hides those above it
			return nil
		}
	}
	return nil
}
