package stack

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/imageprep"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/apierr"
)

const (
	// maxLookups limits the services of a submission about which registries and nodes are asked at a time.
	maxLookups = 8
	// pinningTimeout bounds the lookups of all digests of a submission, and leaves its request time for the write.
	pinningTimeout = 30 * time.Second
)

// lookUpServices validates the services of a submission, and asks registries and nodes all that their writes need.
func (c *Controller) lookUpServices(ctx context.Context, m *control.Manager, sub *submission) error {
	snap := m.Store.Snapshot()
	olds := make([]*cluster.Service, len(sub.Services))
	failed := func(i int, err error) error {
		if olds[i] == nil {
			return failedTo("create service", sub.Services[i].Spec.Name, err)
		}
		return failedTo("update service", sub.Services[i].Spec.Name, err)
	}

	for i := range sub.Services {
		s := &sub.Services[i]
		olds[i], _ = snap.StackService(sub.stack, s.Spec.Name)
		for _, r := range history.FileReferences(&s.Spec) {
			*r.Id = cmp.Or(*r.Id, r.Name)
		}
		if err := control.CheckServiceSpec(s.Spec, s.Login); err != nil {
			return failed(i, err)
		}
	}
	if sub.cause == transition.ImageUpdate { // it acts as an admin, on specs that an operator may have written
		return nil
	}

	var unpinned map[string]error
	if sub.isFromFiles() {
		unpinned = c.resolveTags(ctx, m, sub)
	}

	found, errs := make([]control.Lookups, len(olds)), make([]error, len(olds))
	declared := make([]control.ImageVolumes, len(olds))

	var asking errgroup.Group
	asking.SetLimit(maxLookups)
	for i, old := range olds {
		asking.Go(func() error {
			s := &sub.Services[i]
			query := control.ImageQuery{Err: unpinned[s.Spec.Name]}
			found[i], errs[i] = c.control.LookUp(ctx, m, old, &s.Spec, s.Login, query)
			switch {
			case errs[i] != nil, !sub.isFromFiles():
			case cluster.WantsSlotVolumes(&s.Spec):
				declared[i] = c.control.FindImageVolumes(ctx, m, s, old, found[i])
			default:
				declared[i].Transient = m.FindTransientVolumes(ctx, &s.Spec, old)
			}
			return nil
		})
	}
	_ = asking.Wait() // errs keeps the order of the services

	sub.lookups = map[string]control.Lookups{}
	for i, old := range olds {
		if errs[i] != nil {
			return failed(i, errs[i])
		}

		sub.lookups[sub.Services[i].Spec.Name] = found[i]
		if old != nil && sub.isFromFiles() && !sub.TakesRejected {
			sub.skipRejectedImage(&sub.Services[i].Spec, old)
		}
		if err := sub.checkPlatform(snap, &sub.Services[i].Spec, old); err != nil {
			return failed(i, err)
		}
	}

	sub.keepExternalNetworksInternal(snap)
	if sub.isFromFiles() {
		if err := sub.keepInternalServicesClosed(snap, olds); err != nil {
			return err
		}

		sub.warnOfMovedVolumes(olds, declared)
		sub.addSlotVolumes(declared)
		sub.warnOfTransientVolumes(declared)

		warnings, err := imageprep.InheritSlotVolumes(snap, sub.stack, sub.listSpecs())
		sub.reportEach(check.ImageVolume, warnings)
		return err
	}
	return nil
}

// checkPlatform refuses a new image that none of the service's nodes can run. Docker's deploy accepts one, and so gets
// a warning. old may be nil.
func (s *submission) checkPlatform(snap *store.Snapshot, spec *swarm.ServiceSpec, old *cluster.Service) error {
	switch mismatch := control.DescribePlatformMismatch(snap, spec, old); {
	case mismatch == "":
	case s.RunsJobs, s.cause.GoesBack(), cluster.IsStopped(spec), spec.Mode.Global != nil && old == nil:
		s.report(check.ImageLookup, "%s", mismatch)
	default:
		return apierr.Refusal("%s", mismatch)
	}
	return nil
}

// pinImages does for services what Docker's client does before it sends one, with one question for each image. It
// returns the errors of the failed lookups, by service.
func (c *Controller) pinImages(ctx context.Context, services []*shoalapi.SubmittedService) map[string]error {
	type question struct{ image, login string }
	answers := map[question]func() (*registry.DistributionInspect, error){}

	var asking errgroup.Group
	asking.SetLimit(maxLookups)
	for _, s := range services {
		container := s.Spec.TaskTemplate.ContainerSpec
		if named, err := reference.ParseNormalizedNamed(container.Image); err == nil {
			container.Image = reference.FamiliarString(reference.TagNameOnly(named))
		}

		if q := (question{container.Image, s.Login}); s.Resolve && answers[q] == nil {
			answer := sync.OnceValues(func() (*registry.DistributionInspect, error) {
				return c.control.DescribeTag(ctx, q.image, q.login)
			})
			answers[q] = answer
			asking.Go(func() error {
				_, _ = answer() // read below
				return nil
			})
		}
	}
	_ = asking.Wait() // none returns an error

	errs := map[string]error{}
	for _, s := range services {
		if !s.Resolve {
			continue
		}

		image := cluster.ImageOf(&s.Spec)
		if found, err := answers[question{image, s.Login}](); err == nil {
			imageprep.PinDigest(&s.Spec.TaskTemplate, found)
		} else {
			errs[s.Spec.Name] = err
		}
	}
	return errs
}

// skipRejectedImage leaves a service its image if the tag that it follows means a digest that was rolled back. Any other
// change would bring that back.
func (s *submission) skipRejectedImage(spec *swarm.ServiceSpec, old *cluster.Service) {
	tag, digest := cluster.SplitDigest(cluster.ImageOf(spec))
	oldTag, running := cluster.SplitDigest(cluster.ImageOf(&old.Spec))
	isWritten := cluster.HasWrittenDigest(spec)
	if !cluster.FollowsTag(&old.Spec) || tag != oldTag || digest == running || isWritten ||
		!slices.Contains(old.TagStatus().Rejected, digest) {
		return
	}

	spec.TaskTemplate.ContainerSpec.Image = cluster.ImageOf(&old.Spec)
	if placement, had := spec.TaskTemplate.Placement, old.Spec.TaskTemplate.Placement; placement != nil && had != nil {
		placement.Platforms = had.Platforms
	}
	s.report(check.RejectedImage,
		"%s keeps its image: %s means %s, which was rolled back; push another, or deploy with --pull",
		spec.Name, tag, cluster.ShortDigest(digest))
}
