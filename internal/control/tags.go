package control

import (
	"context"
	"fmt"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/registryauth"
)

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

// updateTagStatus sets the status with which an update is stored.
func updateTagStatus(tx *store.Tx, s, old *cluster.Service, opts UpdateOptions) {
	tag, _ := cluster.SplitDigest(currentImage(s))
	oldTag, _ := cluster.SplitDigest(currentImage(old))
	switch status := old.TagStatus(); {
	case opts.FollowsTag:
		s.Tag = &cluster.TagStatus{Applied: currentImage(s), Rejected: status.Rejected}
	case old.Tag != nil && (tag != oldTag || !cluster.FollowsTag(&s.Spec)):
		s.Tag = &cluster.TagStatus{Rejected: status.Rejected}
	case old.Tag != nil:
		status.Applied, status.IsPaused, status.PausedByRotation = "", false, false
		s.Tag = &status
	}

	if opts.Back.GoesBack() {
		s.NoteRollback(&old.Spec)
	}
}

// tagWarnings tells what the first check will do to a service whose image has no digest, or a written one.
func tagWarnings(s *cluster.Service) []string {
	check, _ := cluster.TagCheckOf(&s.Spec) // validated with the spec
	if check != nil && cluster.HasWrittenDigest(&s.Spec) && s.Spec.Labels[cluster.LabelImageAction] != "notify" {
		return []string{fmt.Sprintf("service %s keeps the digest that its file names, "+
			"and a newer image of %s only raises an alert: remove the digest to get automatic image updates",
			s.Spec.Name, check.Tag)}
	}
	if check == nil || hasDigest(currentImage(s)) {
		return nil
	}

	return []string{fmt.Sprintf("service %s is not pinned to a digest of %s, so the first check takes any image "+
		"for a newer one, and a rollback cannot return to this one", s.Spec.Name, check.Tag)}
}
