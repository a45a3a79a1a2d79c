package stack

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/tagcheck"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/text"
)

// maxFailureLength limits what a service keeps of a registry's error, in characters.
const maxFailureLength = 300

// tagChecker is the author of the updates that checks of tags make.
var tagChecker = roles.Admin("shoal", cluster.LabelImageCheck)

// FollowTags implements [tagcheck.Updates]. It only records the digest for a service that merely notifies, has rolled
// that one back, or is in an unfinished update. Of a stack it makes one revision.
func (c *Controller) FollowTags(ctx context.Context, found []tagcheck.Finding) error {
	snap, err := c.control.Snapshot(ctx)
	if err != nil {
		return err
	}

	asChecker := roles.WithPerson(ctx, tagChecker)
	if _, stack := found[0].Service.Subject(); stack != "" {
		err = c.submitTags(asChecker, snap, stack, found)
	} else {
		err = c.updateToTags(asChecker, found)
	}
	if err != nil {
		return err
	}

	for _, f := range found {
		if err := c.noteDigest(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

// noteDigest records a check's success, and the digest if the service has not taken it.
func (c *Controller) noteDigest(ctx context.Context, f tagcheck.Finding) error {
	note := func(snap *store.Snapshot, s *cluster.Service, status *cluster.TagStatus) {
		status.Newer, status.NewerThan = "", ""
		status.Failure, status.FailingSince = "", time.Time{}
		if isNewer(s, f.Digest) && !isRollingOutDigest(snap, s, f.Digest) {
			status.Newer, status.NewerThan = f.Digest, cluster.ImageOf(&s.Spec)
		}
	}
	return c.writeTagStatus(ctx, f.Service.ID, note)
}

func isNewer(s *cluster.Service, digest string) bool {
	_, running := cluster.SplitDigest(cluster.ImageOf(&s.Spec))
	return digest != running && !slices.Contains(s.TagStatus().Rejected, digest)
}

// isRollingOutDigest reports whether the rollout of the service's stack is about to give it the digest.
func isRollingOutDigest(snap *store.Snapshot, s *cluster.Service, digest string) bool {
	stack, ok := store.Get[*cluster.Stack](snap, s.Spec.Labels[cluster.LabelStack])
	return ok && stack.IsRollingOut() && slices.ContainsFunc(stack.Rollout.Changes, func(c *cluster.ServiceChange) bool {
		return c.ID == s.ID && strings.HasSuffix(cluster.ImageOf(c.Spec), "@"+digest)
	})
}

// specWithDigest returns the spec to which a service is updated if its tag has the digest, or nil if it stays.
func specWithDigest(s *cluster.Service, digest string) *swarm.ServiceSpec {
	check, _ := cluster.TagCheckOf(&s.Spec)
	if check == nil || check.OnlyNotifies || s.TagStatus().IsPaused || digest == "" || !isNewer(s, digest) {
		return nil
	}

	spec := cluster.CloneSpec(&s.Spec)
	spec.TaskTemplate.ContainerSpec.Image = check.Tag + "@" + digest
	return spec
}

// updateToTags updates services one by one, each after those that it depends on.
func (c *Controller) updateToTags(ctx context.Context, found []tagcheck.Finding) error {
	specs, services := rollout.Specs{}, map[string]*cluster.Service{}
	for _, f := range found {
		if spec := specWithDigest(f.Service, f.Digest); spec != nil && !isUpdating(f.Service) {
			specs[spec.Name], services[spec.Name] = *spec, f.Service
		}
	}

	for _, name := range specs.WithDependencies(slices.Sorted(maps.Keys(specs))...) {
		s, opts := services[name], control.UpdateOptions{FollowsTag: true}
		if _, err := c.control.UpdateService(ctx, s.ID, s.Version.Index, specs[name], opts); err != nil {
			return err
		}
	}
	return nil
}

// submitTags gives the digests to all the stack's followers of their tags, whether their own checks were due or not. A
// tag waits while one of them is in an unfinished update, and all wait for a rollout.
func (c *Controller) submitTags(
	ctx context.Context,
	snap *store.Snapshot,
	stack string,
	found []tagcheck.Finding,
) error {
	tagOf := func(s *cluster.Service) string {
		tag, _ := cluster.SplitDigest(cluster.ImageOf(&s.Spec))
		return tag
	}

	digests := map[string]string{} // by tag
	for _, f := range found {
		if specWithDigest(f.Service, f.Digest) != nil {
			digests[tagOf(f.Service)] = f.Digest
		}
	}

	services, awaited := snap.StackServices(stack), control.StackSpecs(snap, stack).Awaited()
	for _, s := range services {
		isBusy := isUpdating(s) && !awaited[s.Spec.Name] // a failed migration may be fixed by the next image
		if cluster.FollowsTag(&s.Spec) && (isBusy || slices.Contains(s.TagStatus().Rejected, digests[tagOf(s)])) {
			delete(digests, tagOf(s))
		}
	}

	sub := &submission{stack: stack, cause: transition.ImageUpdate, plannedOn: services}
	sub.PlannedOn = new(history.LatestNumber(snap, stack))
	sub.origin = history.ImageUpdateOrigin + text.List(slices.Sorted(maps.Keys(digests)))
	for _, s := range services {
		if len(policy.ListWithdrawn(snap, s)) > 0 {
			continue // an operator may have chosen the tag, and would keep the host path by pushing to it
		}

		if spec := specWithDigest(s, digests[tagOf(s)]); spec != nil {
			if count := rollout.TaskCount(spec); awaited[spec.Name] && count != nil && *count == 0 { // after a rollback
				*count = 1
			}
			sub.Services = append(sub.Services, shoalapi.SubmittedService{Spec: *spec})
		}
	}

	isPaused := rollout.DescribeImagePause(snap, stack) != ""
	awaitsManagers := len(snap.OldManagers(cluster.Level)) > 0
	if len(sub.Services) == 0 || history.LoadStack(snap, stack).IsRollingOut() || isPaused || awaitsManagers {
		return nil
	}

	if !snap.UpgradeIsFinished() { // the specs must be made from the migrated records
		if _, err := c.control.FinishUpgrade(ctx); err != nil {
			return err
		}

		migrated, err := c.control.Snapshot(ctx)
		if err != nil {
			return err
		}
		return c.submitTags(ctx, migrated, stack, found)
	}

	_, err := c.submit(ctx, sub)
	return err
}

func isUpdating(s *cluster.Service) bool {
	u := s.UpdateStatus
	isOver := u == nil || u.State == swarm.UpdateStateCompleted || u.State == swarm.UpdateStateRollbackCompleted
	return !isOver || s.KeepsPrevious()
}

// NoteTagFailure implements [tagcheck.Updates].
func (c *Controller) NoteTagFailure(ctx context.Context, s *cluster.Service, failure error) error {
	m, err := c.control.ActiveManager()
	if err != nil {
		return err
	}

	return c.writeTagStatus(ctx, s.ID, func(_ *store.Snapshot, _ *cluster.Service, status *cluster.TagStatus) {
		if status.Failure == "" {
			status.FailingSince = m.Store.Now()
		}
		status.Failure = fmt.Sprintf("%.*s", maxFailureLength, text.Printable(failure.Error()))
	})
}

// writeTagStatus changes a service's status, and writes nothing if that leaves it as it was.
func (c *Controller) writeTagStatus(
	ctx context.Context,
	serviceID string,
	change func(*store.Snapshot, *cluster.Service, *cluster.TagStatus),
) error {
	return c.control.Write(ctx, func(tx *store.Tx) error {
		s, ok := store.Get[*cluster.Service](tx.Snapshot, serviceID)
		if !ok {
			return nil
		}

		status := s.TagStatus()
		change(tx.Snapshot, s, &status)
		if !reflect.DeepEqual(status, s.TagStatus()) {
			s = cluster.ShallowCopy(s)
			s.Tag = &status
			tx.Write(store.PutState(s))
		}
		return nil
	})
}
