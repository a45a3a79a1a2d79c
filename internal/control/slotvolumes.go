package control

import (
	"cmp"
	"context"
	"path"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/registryauth"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/monitor/status"
)

// ImageVolumes holds the paths that a service's image declares as volumes.
type ImageVolumes struct {
	Paths []string
	// IsUnknown means that the image could not be read. Paths then has those of the service's present image.
	IsUnknown bool
	// Missed has the paths of an unchanged image that are not in Paths, as after a deploy that could not read it.
	Missed []string
	// Transient is the result of [Manager.FindTransientVolumes].
	Transient []string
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

	// An unchanged service stays so, whoever answers today, and needs no registry.
	if hasImage && hasDigest(image) && cluster.IsComposeMode(old.Spec.Labels) &&
		cluster.WantsSlotVolumes(&old.Spec) && slices.Equal(namedTargets(&old.Spec), namedTargets(&s.Spec)) {
		present.Missed = m.findMissedVolumes(ctx, snap, old)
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
		nodes = append(nodes, findRunningNode(snap, old))
	}

	for _, id := range nodes {
		if n, ok := snap.Node(id); ok {
			if stored, err := m.findImageOn(ctx, n, ref); err == nil {
				return ImageVolumes{Paths: stored.Volumes}
			}
		}
	}

	if found.onNode != nil {
		return ImageVolumes{Paths: found.onNode.Volumes}
	}

	if !cluster.IsSwarmImage(image) && found.Failure == nil {
		logins := loginsForSpec(snap, cmp.Or(old, &cluster.Service{}).ID, &s.Spec, image, s.Login)
		if paths, err := c.fetchImageVolumes(ctx, image, logins); err == nil {
			return ImageVolumes{Paths: paths}
		}
	}

	present.IsUnknown = !m.isFork || !cluster.IsSwarmImage(image) // a plan builds nothing
	return present
}

// FindTransientVolumes returns the paths of an image's VOLUMEs whose data ends with each task, because the service
// stays in the compatibility mode "swarm". It asks only a node that runs the service. old may be nil.
func (m *Manager) FindTransientVolumes(ctx context.Context, spec *swarm.ServiceSpec, old *cluster.Service) []string {
	isDisposable := old == nil || cluster.IsJob(&old.Spec) || spec.Labels[cluster.LabelData] == cluster.DataAny
	if isDisposable || cluster.IsComposeMode(spec.Labels) {
		return nil
	}
	return slices.DeleteFunc(m.findMissedVolumes(ctx, m.Store.Snapshot(), old), strlist.Among(namedTargets(spec)))
}

// missedVolumesTimeout is short, because every deploy asks, and the next one may get the answer.
const missedVolumesTimeout = 2 * time.Second

// findMissedVolumes asks a node that runs a service for the volumes of its image, and returns those that should be slot
// volumes and are not.
func (m *Manager) findMissedVolumes(ctx context.Context, snap *store.Snapshot, s *cluster.Service) (missed []string) {
	ctx, cancel := context.WithTimeout(ctx, missedVolumesTimeout)
	defer cancel()

	node, ok := snap.Node(findRunningNode(snap, s))
	if !ok {
		return nil
	}

	stored, err := m.findImageOn(ctx, node, currentImage(s))
	if err != nil {
		return nil
	}

	c := s.Spec.TaskTemplate.ContainerSpec
	complete := cluster.WithSlotVolumes(s.Spec.Name, s.Spec.Labels[cluster.LabelStack], c, stored.Volumes)
	for _, added := range complete[len(c.Mounts):] {
		missed = append(missed, added.Target)
	}
	return missed
}

// findRunningNode returns the ID of a node that runs a task of the service, or "".
func findRunningNode(snap *store.Snapshot, s *cluster.Service) string {
	for t := range snap.TasksByService(s.ID) {
		if status.IsRunning(snap, t) {
			return t.NodeID
		}
	}
	return ""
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
