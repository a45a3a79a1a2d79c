package stack

import (
	"context"
	"errors"
	"fmt"

	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/registryauth"
)

// If a registry does not answer a submission, its specs lack digests, platforms or slot volumes. The preparation makes up
// for those lookups once nodes have the images, so the services and the revision end up as without the outage.

// pulledImage is what a preparation has learned of an image. A field is nil if it was not needed, or is still unknown.
type pulledImage struct {
	onNode     *engine.StoredImage
	inRegistry *registry.DistributionInspect
}

// pullAndInspect carries out a pull, and the lookups that it asks for. Its error is a [*pullError].
func (c *Controller) pullAndInspect(
	ctx context.Context,
	m *control.Manager,
	change *cluster.ServiceChange,
	pull cluster.ImagePull,
) (pulledImage, error) {
	onNode, err := newPuller(m, change, pull).run(ctx)
	unpinned := pulledImage{onNode: onNode}
	if err != nil || !pull.NeedsDigest {
		return unpinned, err
	}

	// The leader asks the registry itself, because a worker must not choose the image that other nodes run.
	image := control.ImageWithCredentials(m.Store.Snapshot(), change, pull.Image)
	found, err := c.control.DescribeWithLogins(ctx, pull.Image, registryauth.OfService(image.Auth, image.SwarmAuth))
	if err != nil {
		return unpinned, nil
	}

	pinned := cluster.CloneSpec(change.Spec)
	pinTo(&pinned.TaskTemplate, found)
	if mismatch := control.DescribePlatformMismatch(m.Store.Snapshot(), pinned, nil); mismatch != "" {
		return unpinned, &pullError{pull.Service, mismatch}
	}

	// This downloads nothing, unless the tag has just moved.
	pull.Image = cluster.ImageOf(pinned)
	onNode, err = newPuller(m, change, pull).run(ctx)
	return pulledImage{onNode: onNode, inRegistry: found}, err
}

// completeSpecs adds what a preparation has learned to a stack's pending changes, and to its revision. images has an
// element for each pull.
func (d draft) completeSpecs(stack *cluster.Stack, images []pulledImage) error {
	warn := func(warning string) {
		if o := stack.Latest(); len(o.Warnings) < maxKeptWarnings {
			o.Warnings = append(o.Warnings, shorten(warning))
		}
	}

	before := rollout.Specs{}
	for _, c := range stack.Rollout.Changes {
		if c.Spec != nil {
			before[c.Name] = *cluster.CloneSpec(c.Spec)
		}
	}

	hasLearned := false
	for i, pull := range stack.Rollout.Preparation.Pulls {
		template := &findChange(stack.Rollout, pull.Service).Spec.TaskTemplate
		if found := images[i].inRegistry; found != nil {
			pinTo(template, found)
			hasLearned = true
		} else if pull.NeedsDigest {
			warn(fmt.Sprintf("the digest of %s is unknown, so nodes may run different versions of it: "+
				"deploy with --pull once its registry answers", pull.Image))
		}

		if stored := images[i].onNode; pull.ReadsVolumes && stored != nil {
			c := template.ContainerSpec
			c.Mounts = cluster.WithSlotVolumes(pull.Service, stack.ID, c, stored.Volumes)
			hasLearned = true
		} else if pull.ReadsVolumes {
			warn(describeUnreadVolumes([]string{pull.Service}))
		}
	}
	if !hasLearned {
		return nil
	}

	// These specs share their containers with the changes, so those get the inherited mounts.
	changed := &submission{stack: stack.ID}
	for _, c := range stack.Rollout.Changes {
		if c.Spec != nil {
			changed.Services = append(changed.Services, shoalapi.SubmittedService{Spec: *c.Spec})
		}
	}
	if err := changed.inheritSlotVolumes(d.snapshot()); err != nil {
		return err
	}
	return d.completeRevision(stack, before, changed.specs())
}

// completeRevision copies what specs have gained since before into a stack's latest revision, so that a rollback to it
// keeps their digests, platforms and mounts. The changes by hand in both stay out of it.
func (d draft) completeRevision(stack *cluster.Stack, before, specs rollout.Specs) error {
	stored, ok := store.Get[*cluster.Config](d.snapshot(), stack.Latest().ID)
	if !ok {
		return errors.New("the revision was removed")
	}

	revision := readRevision(stored)
	for name, spec := range specs {
		kept, ok := revision.Services[name]
		if !ok {
			continue
		}

		completed := drift.Merge(new(before[name]), &spec, &kept)
		completed.TaskTemplate.Networks = kept.TaskTemplate.Networks // by name
		completed.TaskTemplate.ForceUpdate = 0
		revision.Services[name] = policy.Fill(policy.For(d.snapshot(), stack.ID), completed)
	}

	updated, _, err := revision.Config(stack.ID, stack.Latest().Number)
	if err != nil {
		return err
	}

	config := stored.Clone().(*cluster.Config)
	config.Spec.Data = updated.Data
	d.put(func(tx *store.Tx) { tx.Write(store.PutSpec(config)) })
	return nil
}
