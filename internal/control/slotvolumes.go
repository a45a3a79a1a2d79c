package control

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/registryauth"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// ImageVolumes holds the paths that a service's image declares as volumes.
type ImageVolumes struct {
	Paths []string
	// IsUnknown means that the image could not be read. Paths then has those of the service's present image.
	IsUnknown bool
}

// FindImageVolumes asks a node that has a service's image, or else its registry. old may be nil.
func (c *Control) FindImageVolumes(
	ctx context.Context,
	m *Manager,
	s *shoalapi.SubmittedService,
	old *cluster.Service,
	found Lookups,
) (present ImageVolumes) {
	image, snap := cluster.ImageOf(&s.Spec), m.Store.Snapshot()
	hasImage := old != nil && currentImage(old) == image
	if old != nil {
		present.Paths = cluster.SlotVolumePaths(old.Spec.Name, &old.Spec.TaskTemplate)
	}

	// An unchanged service stays so, whoever answers today.
	if hasImage && hasDigest(image) && cluster.IsCorrected(old.Spec.Labels) && cluster.WantsSlotVolumes(&old.Spec) &&
		slices.Equal(namedTargets(&old.Spec), namedTargets(&s.Spec)) {
		return present
	}

	ref, nodes := image, []string(nil)
	if img, ok := snap.ImageByRef(image); ok {
		ref, nodes = img.ID, slices.Concat(snap.ReadyHolders(img), []string{img.Builder})
	}
	if len(found.local) > 0 {
		ref, nodes = image, []string{m.calledManager(ctx)}
	}
	if hasImage {
		for t := range snap.TasksByService(old.ID) {
			if status.IsRunning(snap, t) {
				nodes = append(nodes, t.NodeID)
				break
			}
		}
	}

	for _, id := range nodes {
		if n, ok := snap.Node(id); ok && n.FeatureLevel() >= cluster.Level5 {
			if stored, err := m.findImageOn(ctx, n, ref); err == nil {
				return ImageVolumes{Paths: stored.Volumes}
			}
		}
	}

	if !cluster.IsSwarmImage(image) {
		logins := loginsForSpec(snap, cmp.Or(old, &cluster.Service{}).ID, &s.Spec, image, s.Login)
		if paths, err := c.fetchImageVolumes(ctx, image, logins); err == nil {
			return ImageVolumes{Paths: paths}
		}
	}

	present.IsUnknown = !m.isFork || !cluster.IsSwarmImage(image) // a plan builds nothing
	return present
}

func (c *Control) fetchImageVolumes(ctx context.Context, image string, logins []registryauth.Login) (
	paths []string,
	err error,
) {
	ctx, cancel := context.WithTimeout(ctx, registryTimeout)
	defer cancel()

	err = c.Helpers.Try(ctx, image, logins, func(auth *registry.AuthConfig) (err error) {
		paths, err = c.images.DeclaredVolumes(ctx, image, auth)
		return err
	})
	return paths, err
}

// namedTargets returns the sorted paths of the mounts that may take the place of an image's volumes.
func namedTargets(spec *swarm.ServiceSpec) (targets []string) {
	for _, m := range spec.TaskTemplate.ContainerSpec.Mounts {
		if m.Type != mount.TypeVolume || m.Source != "" && !cluster.IsSlotVolume(spec.Name, m) {
			targets = append(targets, path.Clean(m.Target))
		}
	}
	slices.Sort(targets)
	return targets
}

// addSlotVolumes gives the services of a deploy their slot volumes. Their tasks then wait for the data's node, so a
// stack without the corrections is only told. declared has an element for each service.
func (s *submission) addSlotVolumes(declared []ImageVolumes) {
	var unread, unfollowed, shields []string
	for i := range s.Services {
		spec := &s.Services[i].Spec
		if !cluster.WantsSlotVolumes(spec) {
			continue
		}

		c := spec.TaskTemplate.ContainerSpec
		mounts := cluster.WithSlotVolumes(spec.Name, s.stack, c, declared[i].Paths)
		for _, m := range mounts {
			if cluster.MayShieldData(c, m.Target) {
				shields = append(shields, m.Target+" of "+spec.Name)
			}
		}

		if cluster.IsCorrected(spec.Labels) {
			c.Mounts = mounts
			if declared[i].IsUnknown {
				unread = append(unread, spec.Name)
			}
			continue
		}

		for _, m := range mounts {
			if cluster.IsSlotVolume(spec.Name, m) {
				unfollowed = append(unfollowed, m.Target+" of "+spec.Name)
			}
		}
	}

	if len(shields) > 0 {
		s.warn("%s seems to shield a folder of the image, so each task gets that anew: if it holds data, name the volume",
			text.ListSome(shields, 5))
	}
	if len(unread) > 0 {
		s.warn("the image of %s cannot be read, so the data of a VOLUME in it would not follow its task to another "+
			"node: name a volume for it", text.ListSome(unread, 5))
	}
	if len(unfollowed) > 0 {
		s.warn("the data in %s is left behind when a task moves or starts beside the old one: "+
			"--accept-corrections=%s makes tasks stay with it", text.ListSome(unfollowed, 5), cluster.Corrections)
	}
}

// checkAdoption refuses a new slot volume while a task runs on a node that would not give it the task's data.
func checkAdoption(snap *store.Snapshot, s, old *cluster.Service) error {
	had := cluster.SlotVolumePaths(old.Spec.Name, &old.Spec.TaskTemplate)
	added := slices.DeleteFunc(cluster.SlotVolumePaths(s.Spec.Name, &s.Spec.TaskTemplate), isAmong(had))
	if len(added) == 0 {
		return nil
	}

	for t := range snap.TasksByService(s.ID) {
		if n, ok := snap.Node(t.NodeID); ok && homes.IsLive(t) && n.FeatureLevel() < cluster.Level5 {
			return refusal("%s would lose the data in %s, since %s has an older version of Shoal: upgrade that node first",
				s.Spec.Name, added[0], nodeName(n))
		}
	}
	return nil
}

// inheritSlotVolumes applies [cluster.LabelVolumesFrom]. The client has added the mounts that the files name.
func (s *submission) inheritSlotVolumes(snap *store.Snapshot) error {
	all := StackSpecs(snap, s.stack)
	maps.Copy(all, s.specs())

	for _, service := range s.Services {
		heir := service.Spec
		for _, entry := range strings.Fields(strings.ReplaceAll(heir.Labels[cluster.LabelVolumesFrom], ",", " ")) {
			name, mode, _ := strings.Cut(entry, ":")
			from, ok := all[s.stack+"_"+name]
			if !ok || !cluster.WantsSlotVolumes(&from) || from.Mode.Global != nil {
				return invalidArgument("%s cannot have the volumes of %s, which is missing, global or a job, or has %s=%s: "+
					"mount a named volume in both", heir.Name, name, cluster.LabelData, cluster.DataAny)
			}

			for _, m := range slices.Clone(from.TaskTemplate.ContainerSpec.Mounts) {
				switch {
				case cluster.IsSlotVolume(from.Name, m):
					m.Source, m.ReadOnly = strings.Replace(m.Source, "{{.Task.Slot}}", "1", 1), mode == "ro"
					inheritMount(&heir, m)
				case m.Type == mount.TypeVolume && m.Source == "":
					s.warn("%s does not get %s of %s, which each task has anew: name the volume", heir.Name, m.Target, name)
				}
			}
		}
	}
	return nil
}

// inheritMount adds a mount to a service, unless that names another source for the path.
func inheritMount(heir *swarm.ServiceSpec, m mount.Mount) {
	c := heir.TaskTemplate.ContainerSpec
	i := slices.IndexFunc(c.Mounts, func(own mount.Mount) bool { return path.Clean(own.Target) == path.Clean(m.Target) })
	if i < 0 {
		c.Mounts = append(c.Mounts, m)
	} else if cluster.IsSlotVolume(heir.Name, c.Mounts[i]) {
		c.Mounts = append(slices.Delete(c.Mounts, i, i+1), m)
	}
}
