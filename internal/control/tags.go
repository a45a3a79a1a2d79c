package control

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/rollout"
	"shoal.dev/shoal/internal/control/tagcheck"
	"shoal.dev/shoal/internal/lib/registryauth"
	"shoal.dev/shoal/internal/lib/text"
)

// maxFailureLength limits what a service keeps of a registry's error, in characters.
const maxFailureLength = 300

// tagChecker is the author of the updates that checks of tags make.
var tagChecker = roles.Admin("shoal", cluster.LabelImageCheck)

// TagQuery implements [tagcheck.Tags].
func (*Control) TagQuery(snap *store.Snapshot, s *cluster.Service, tag string) string {
	own, ofSwarm := snap.EncodedLogins(s.ID, tag)
	return tag + " " + own + " " + ofSwarm
}

// LookUpTag implements [tagcheck.Tags].
func (c *Control) LookUpTag(ctx context.Context, snap *store.Snapshot, s *cluster.Service, tag string) (string, error) {
	if cluster.IsSwarmImage(tag) {
		img, ok := snap.ImageByRef(tag)
		if !ok {
			return "", notFound("image", tag)
		}
		return img.ID, nil
	}

	found, err := c.resolveImage(ctx, tag, registryauth.OfService(snap.EncodedLogins(s.ID, tag)))
	return found.String(), err
}

// FollowTags implements [tagcheck.Tags]. It only records the digest for a service that merely notifies, has rolled that
// one back, or is in an unfinished update. Of a stack it makes one revision.
func (c *Control) FollowTags(ctx context.Context, found []tagcheck.Finding) error {
	_, snap, err := c.readSnapshot(ctx)
	if err != nil {
		return err
	}

	asChecker := roles.WithPerson(ctx, tagChecker)
	if _, stack := found[0].Service.Subject(); stack != "" && takesSubmissions(snap) {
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
func (c *Control) noteDigest(ctx context.Context, f tagcheck.Finding) error {
	note := func(snap *store.Snapshot, s *cluster.Service, status *cluster.TagStatus) {
		*status = cluster.TagStatus{Applied: status.Applied, Rejected: status.Rejected}
		if isNewer(s, f.Digest) && !isOnItsWay(snap, s, f.Digest) {
			status.Newer, status.NewerThan = f.Digest, currentImage(s)
		}
	}
	return c.writeTagStatus(ctx, f.Service.ID, note)
}

func isNewer(s *cluster.Service, digest string) bool {
	_, running := cluster.SplitDigest(currentImage(s))
	return digest != running && !slices.Contains(s.TagStatus().Rejected, digest)
}

// isOnItsWay reports whether the rollout of the service's stack is about to give it the digest.
func isOnItsWay(snap *store.Snapshot, s *cluster.Service, digest string) bool {
	stack, ok := store.Get[*cluster.Stack](snap, s.Spec.Labels[cluster.LabelStack])
	return ok && stack.IsRollingOut() && slices.ContainsFunc(stack.Rollout.Changes, func(c *cluster.ServiceChange) bool {
		return c.ID == s.ID && strings.HasSuffix(cluster.ImageOf(c.Spec), "@"+digest)
	})
}

// specWithDigest returns the spec to which a service is updated if its tag has the digest, or nil if it stays.
func specWithDigest(s *cluster.Service, digest string) *swarm.ServiceSpec {
	check, _ := cluster.TagCheckOf(&s.Spec)
	if check == nil || check.OnlyNotifies || digest == "" || !isNewer(s, digest) {
		return nil
	}

	spec := cluster.CloneSpec(&s.Spec)
	spec.TaskTemplate.ContainerSpec.Image = check.Tag + "@" + digest
	return spec
}

// updateToTags updates services one by one, each after those that it depends on.
func (c *Control) updateToTags(ctx context.Context, found []tagcheck.Finding) error {
	specs, services := rollout.Specs{}, map[string]*cluster.Service{}
	for _, f := range found {
		if spec := specWithDigest(f.Service, f.Digest); spec != nil && !isUpdating(f.Service) {
			specs[spec.Name], services[spec.Name] = *spec, f.Service
		}
	}

	for _, name := range specs.WithDependencies(slices.Sorted(maps.Keys(specs))...) {
		s, opts := services[name], UpdateOptions{FollowsTag: true}
		if _, err := c.UpdateService(ctx, s.ID, s.Version.Index, specs[name], opts); err != nil {
			return err
		}
	}
	return nil
}

// submitTags gives the digests to all the stack's followers of their tags, whether their own checks were due or not. A
// tag waits while one of them is in an unfinished update, and all wait for a rollout.
func (c *Control) submitTags(ctx context.Context, snap *store.Snapshot, stack string, found []tagcheck.Finding) error {
	tagOf := func(s *cluster.Service) string {
		tag, _ := cluster.SplitDigest(currentImage(s))
		return tag
	}

	digests := map[string]string{} // by tag
	for _, f := range found {
		if specWithDigest(f.Service, f.Digest) != nil {
			digests[tagOf(f.Service)] = f.Digest
		}
	}

	services, awaited := snap.StackServices(stack), StackSpecs(snap, stack).Awaited()
	for _, s := range services {
		isBusy := isUpdating(s) && !awaited[s.Spec.Name] // a failed migration is what the next image mends
		if cluster.FollowsTag(&s.Spec) && (isBusy || slices.Contains(s.TagStatus().Rejected, digests[tagOf(s)])) {
			delete(digests, tagOf(s))
		}
	}

	sub := &submission{stack: stack, followsTags: true, plannedOn: services}
	sub.PlannedOn, sub.origin = new(latestNumber(snap, stack)), "tag "+text.List(slices.Sorted(maps.Keys(digests)))
	for _, s := range services {
		if spec := specWithDigest(s, digests[tagOf(s)]); spec != nil {
			if count := rollout.TaskCount(spec); awaited[spec.Name] && count != nil && *count == 0 { // after a rollback
				*count = 1
			}
			sub.Services = append(sub.Services, shoalapi.SubmittedService{Spec: *spec})
		}
	}

	if len(sub.Services) == 0 || loadStack(snap, stack).IsRollingOut() {
		return nil
	}

	_, err := c.submit(ctx, sub)
	return err
}

func isUpdating(s *cluster.Service) bool {
	u := s.UpdateStatus
	isOver := u == nil || u.State == swarm.UpdateStateCompleted || u.State == swarm.UpdateStateRollbackCompleted
	return !isOver || s.KeepsPrevious()
}

// NoteTagFailure implements [tagcheck.Tags].
func (c *Control) NoteTagFailure(ctx context.Context, s *cluster.Service, failure error) error {
	m, err := c.ActiveManager()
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
func (c *Control) writeTagStatus(
	ctx context.Context,
	serviceID string,
	change func(*store.Snapshot, *cluster.Service, *cluster.TagStatus),
) error {
	return c.Write(ctx, func(tx *store.Tx) error {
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

// requireTagLevel must precede the write of a service. A label that an older manager has stored asks for nothing while
// it stays. old may be nil.
func requireTagLevel(tx *store.Tx, s, old *cluster.Service) error {
	if !cluster.FollowsTag(&s.Spec) || old != nil && cluster.FollowsTag(&old.Spec) {
		return nil
	}
	return tx.RequireLevel(cluster.Level4, "the label "+cluster.LabelImageCheck)
}

// updateTagStatus sets the status with which an update is stored.
func updateTagStatus(ctx context.Context, tx *store.Tx, s, old *cluster.Service, opts UpdateOptions) {
	tag, _ := cluster.SplitDigest(currentImage(s))
	oldTag, _ := cluster.SplitDigest(currentImage(old))
	switch status := old.TagStatus(); {
	case opts.FollowsTag:
		s.Tag = &cluster.TagStatus{Applied: currentImage(s), Rejected: status.Rejected}
	case old.Tag != nil && (tag != oldTag || !cluster.FollowsTag(&s.Spec)):
		s.Tag = &cluster.TagStatus{Rejected: status.Rejected}
	case old.Tag != nil:
		status.Applied = ""
		s.Tag = &status
	}

	if ctx.Value(rollbackKey{}) != nil && tx.HasLevel(cluster.Level4) {
		s.NoteRollback(&old.Spec)
	}
}

// tagWarnings tells what the first check will do to a service whose image has no digest, or a written one.
func tagWarnings(s *cluster.Service) []string {
	check, _ := cluster.TagCheckOf(&s.Spec) // validated with the spec
	if check != nil && cluster.HasWrittenDigest(&s.Spec) && s.Spec.Labels[cluster.LabelImageAction] != "notify" {
		return []string{fmt.Sprintf("service %s keeps the digest that its file names, and a newer image of %s only "+
			"raises an alert: remove the digest to follow the tag", s.Spec.Name, check.Tag)}
	}
	if check == nil || hasDigest(currentImage(s)) {
		return nil
	}

	return []string{fmt.Sprintf("service %s is not pinned to a digest of %s, so the first check takes any image "+
		"for a newer one, and a rollback cannot return to this one", s.Spec.Name, check.Tag)}
}
