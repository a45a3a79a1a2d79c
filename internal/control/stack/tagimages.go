package stack

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/engine"
)

// This file decides which image a tag means in a deploy. Under Compose, a host has one image for each tag. Here a stack
// has: it keeps that image until the user pulls, or gives the tag another image on the manager that they call. So a new
// worker never runs newer code than the server beside it, and `down` and `up` upgrade no database.

// resolveTags pins the images of a submission. It returns the errors of the failed lookups, by service.
func (c *Controller) resolveTags(ctx context.Context, m *control.Manager, sub *submission) map[string]error {
	ctx, cancel := context.WithTimeout(ctx, pinningTimeout)
	defer cancel()

	var pulling, keeping []*shoalapi.SubmittedService
	for i := range sub.Services {
		if s := &sub.Services[i]; s.KeepsTag {
			keeping = append(keeping, s)
		} else {
			pulling = append(pulling, s)
		}
	}

	// The pulls come first, because a new service joins their images.
	errs := c.pinImages(ctx, pulling)

	// All choose before any changes, or one removed service would get the image of another.
	choice := tagChoice{sub, m.Store.Snapshot(), m.Store.Now(), map[string]*engine.StoredImage{}}
	chosen := map[*shoalapi.SubmittedService]string{}
	for _, s := range slices.Concat(pulling, keeping) {
		if s.KeepsTag || errs[s.Spec.Name] != nil {
			chosen[s] = choice.chooseImage(ctx, m, s)
		}
	}

	for s, image := range chosen {
		switch {
		case cluster.IsSwarmImage(image): // no registry knows it
			s.Spec.TaskTemplate.ContainerSpec.Image, s.Resolve = image, false
			delete(errs, s.Spec.Name)
		case image != "" && s.KeepsTag:
			s.Spec.TaskTemplate.ContainerSpec.Image = image
		}
	}

	maps.Copy(errs, c.pinImages(ctx, keeping))
	return errs
}

// tagChoice holds what the choice of a submission's images reads.
type tagChoice struct {
	sub  *submission
	snap *store.Snapshot
	now  time.Time
	// local has the manager's answers so far, by tag.
	local map[string]*engine.StoredImage
}

// chooseImage returns the image for a service that gets none from a registry's tag, or "" if its spec is to stay.
func (c tagChoice) chooseImage(ctx context.Context, m *control.Manager, s *shoalapi.SubmittedService) string {
	tag := cluster.ImageName(cluster.ImageOf(&s.Spec))
	if s.HasLiveImage {
		tag = cluster.ImageName(s.Spec.Labels[labelFileImage])
	}

	// In the mode swarm, each node has its own image for a tag, as in Docker. Only a followed tag is the stack's.
	isCompose, isFollowed := cluster.IsComposeMode(s.Spec.Labels), cluster.FollowsTag(&s.Spec)
	if tag == "" || cluster.IsSwarmImage(tag) || (!isCompose && !isFollowed) {
		return ""
	}

	current := c.findCurrentImage(s, tag)
	if isFollowed { // its checks ask the registry
		return current.Image
	}

	if _, isAsked := c.local[tag]; !isAsked {
		c.local[tag] = m.FindUnpulledImage(ctx, tag)
	}

	local := c.local[tag]
	if local == nil || strings.HasSuffix(current.Image, "@"+local.Root.Digest.String()) {
		return current.Image
	}

	// The manager's tag may be left from before a pull or a rollback, and must not bring that older code back.
	isPullOfLocal := !s.KeepsTag && cluster.IsSwarmImage(current.Image)
	if current.Image == "" || isPullOfLocal || local.TaggedAt.After(findSince(c.snap, c.sub.stack, current)) {
		return localRepository(c.sub.stack, tag) + "@" + local.Root.Digest.String()
	}
	return current.Image
}

// findCurrentImage returns the image that the stack has for a service's tag, or a zero one.
func (c tagChoice) findCurrentImage(s *shoalapi.SubmittedService, tag string) cluster.TagImage {
	if old, exists := c.snap.StackService(c.sub.stack, s.Spec.Name); exists {
		if s.HasLiveImage {
			return cluster.TagImage{Tag: tag, Image: cluster.ImageOf(&s.Spec), Since: old.CreatedAt}
		}
		if own := describeTagImage(&old.Spec, old.CreatedAt); own.Tag == tag {
			return own
		}
	}

	var others []cluster.TagImage
	for _, other := range c.sub.Services {
		others = append(others, describeTagImage(&other.Spec, c.now))
	}
	for _, other := range c.snap.StackServices(c.sub.stack) {
		others = append(others, describeTagImage(&other.Spec, other.CreatedAt))
	}

	if record, exists := store.Get[*cluster.Stack](c.snap, c.sub.stack); exists {
		others = append(others, record.RemovedImages[s.Spec.Name])
		for _, name := range slices.Sorted(maps.Keys(record.RemovedImages)) {
			others = append(others, record.RemovedImages[name])
		}
	}

	for _, other := range others {
		if other.Tag != tag || !strings.Contains(other.Image, "@") {
			continue
		}
		if _, isKept := c.snap.ImageByRef(other.Image); isKept || !cluster.IsSwarmImage(other.Image) {
			return other
		}
	}
	return cluster.TagImage{}
}

// describeTagImage returns a service's image with the tag that it stands for. A build or a digest that the file names
// stands for none.
func describeTagImage(spec *swarm.ServiceSpec, since time.Time) cluster.TagImage {
	out := cluster.TagImage{Image: cluster.ImageOf(spec), Since: since}
	written := cluster.ImageName(spec.Labels[labelFileImage])
	switch {
	case strings.HasPrefix(out.Image, localRepository(spec.Labels[cluster.LabelStack], written)+"@"):
		out.Tag = written
	case !cluster.IsSwarmImage(out.Image) && !cluster.HasWrittenDigest(spec):
		out.Tag, _ = cluster.SplitDigest(out.Image)
	}
	return out
}

// localRepository returns the name under which the swarm keeps a manager's images of a tag for a stack.
func localRepository(stack, tag string) string {
	return cluster.LocalRepository(stack) + path.Base(cluster.Repository(tag))
}

// findSince returns when a stack has last changed to an image. It falls back on the image's own Since.
func findSince(snap *store.Snapshot, name string, image cluster.TagImage) time.Time {
	stack, since, isFound := history.LoadStack(snap, name), image.Since, false
	hasImage := func(spec swarm.ServiceSpec) bool { return cluster.ImageOf(&spec) == image.Image }
	for _, config := range slices.Backward(snap.Revisions(name)) {
		switch specs := slices.Collect(maps.Values(history.ReadRevision(config).Services)); {
		case slices.ContainsFunc(specs, hasImage):
			since, isFound = config.CreatedAt, true
		case isFound && !stack.FindOutcome(cluster.RevisionNumber(&config.Spec)).WentBack:
			return since
		}
	}
	return since
}

// noteRemovedImages adds the services that are about to be removed to a stack's [cluster.Stack.RemovedImages].
func noteRemovedImages(snap *store.Snapshot, stack *cluster.Stack, services []*cluster.Service) {
	for _, s := range services {
		spec := s.SpecInForce()
		if spec == nil || !cluster.IsComposeMode(spec.Labels) || !snap.UpgradeIsFinished() {
			continue
		}

		image := describeTagImage(spec, s.CreatedAt)
		delete(stack.RemovedImages, spec.Name)
		isPinnedTag := image.Tag != "" && strings.Contains(image.Image, "@")
		if !isPinnedTag || len(stack.RemovedImages) >= control.MaxStackRecords {
			continue
		}

		if stack.RemovedImages == nil {
			stack.RemovedImages = map[string]cluster.TagImage{}
		}
		image.Since = findSince(snap, stack.ID, image)
		stack.RemovedImages[spec.Name] = image
	}
}

// setKeepsImages sets the [cluster.Stack.KeepsImages] of a stack that is about to be removed.
func (d draft) setKeepsImages(name string, keepsImages bool) {
	stack := history.LoadStack(d.State(), name)
	stack.KeepsImages = keepsImages
	if !keepsImages {
		stack.RemovedImages = nil
	}
	d.Put(func(tx *store.Tx) { history.PutStack(tx, stack) })
}
