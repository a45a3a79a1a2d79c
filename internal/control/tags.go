package control

import (
	"context"
	"fmt"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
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

// FollowTag updates a service, which must not have changed since it was read, to the digest that its tag has. It only
// records the digest if the service merely notifies, has rolled that one back, or is in an unfinished update.
func (c *Control) FollowTag(ctx context.Context, s *cluster.Service, digest string) error {
	check, err := cluster.TagCheckOf(&s.Spec)
	if check == nil {
		return err
	}

	_, running := cluster.SplitDigest(currentImage(s))
	isNewer := digest != running && !slices.Contains(s.TagStatus().Rejected, digest)
	if isNewer && !check.OnlyNotifies && !isUpdating(s) {
		spec := s.Clone().(*cluster.Service).Spec
		spec.TaskTemplate.ContainerSpec.Image = check.Tag + "@" + digest
		_, err := c.UpdateService(roles.WithPerson(ctx, tagChecker), s.ID, s.Version.Index, spec,
			UpdateOptions{followsTag: true})
		return err
	}

	return c.writeTagStatus(ctx, s.ID, func(status *cluster.TagStatus) {
		*status = cluster.TagStatus{Applied: status.Applied, Rejected: status.Rejected}
		if isNewer {
			status.Newer, status.NewerThan = digest, currentImage(s)
		}
	})
}

func isUpdating(s *cluster.Service) bool {
	u := s.UpdateStatus
	isOver := u == nil || u.State == swarm.UpdateStateCompleted || u.State == swarm.UpdateStateRollbackCompleted
	return !isOver || s.KeepsPrevious()
}

// NoteTagFailure implements [tagcheck.Tags].
func (c *Control) NoteTagFailure(ctx context.Context, s *cluster.Service, failure error) error {
	m, err := c.activeManager()
	if err != nil {
		return err
	}

	return c.writeTagStatus(ctx, s.ID, func(status *cluster.TagStatus) {
		if status.Failure == "" {
			status.FailingSince = m.Store.Now()
		}
		status.Failure = fmt.Sprintf("%.*s", maxFailureLength, text.Printable(failure.Error()))
	})
}

// writeTagStatus changes a service's status, and writes nothing if that leaves it as it was.
func (c *Control) writeTagStatus(ctx context.Context, serviceID string, change func(*cluster.TagStatus)) error {
	return c.write(ctx, func(tx *store.Tx) error {
		s, ok := store.Get[*cluster.Service](tx.Snapshot, serviceID)
		if !ok {
			return nil
		}

		status := s.TagStatus()
		change(&status)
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
	case opts.followsTag:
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
