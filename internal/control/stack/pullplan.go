package stack

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/imageprep"
	"shoal.dev/shoal/internal/volume/homes"
)

const (
	// maxPullNodes limits the nodes that pull one image ahead. The others get it from these when their tasks come.
	maxPullNodes = 16
	// maxPullCandidates limits the nodes that are tried for a service without tasks.
	maxPullCandidates = 2
)

// planPreparation returns the first stage of a rollout, or nil if it needs none.
func (d draft) planPreparation(sub *submission, r *cluster.Rollout) *cluster.Preparation {
	snap := d.State()
	if d.Manager.PullImage == nil || !sub.needsPreparation(snap, r) {
		return nil
	}

	p := &cluster.Preparation{}
	for _, c := range r.Changes {
		if pulls := sub.planPulls(snap, c, r.StartedAt); len(pulls) > 0 {
			p.Services = append(p.Services, c.Name)
			p.Pulls = append(p.Pulls, pulls...)
		}
	}

	if len(p.Pulls) == 0 {
		return nil
	}
	return p
}

// needsPreparation reports whether a rollout waits for its images. Even if it does not, each task that it replaces
// waits for the image of its successor.
func (s *submission) needsPreparation(snap *store.Snapshot, r *cluster.Rollout) bool {
	switch {
	case r.Restore != nil:
		// No service stops before everything that it needs is there.
		return true
	case r.IsRollback:
		// It is urgent, and one missing image must not keep the other services from going back.
		return false
	case !r.IsStaged:
		// Scripts expect the new specs when Docker's deploy returns, and may push a new service's image later.
		return slices.ContainsFunc(r.Changes, func(c *cluster.ServiceChange) bool {
			return c.ID != "" && s.lookups[c.Name].IsImageMissing() && len(s.listNewImages(snap, c)) > 0
		})
	case len(snap.StackServices(s.stack)) == 0:
		// A first deploy has no service to protect, and its tasks know better where to pull.
		return len(s.unreadVolumes) > 0 || slices.ContainsFunc(r.Changes, func(c *cluster.ServiceChange) bool {
			return s.lookups[c.Name].IsImageMissing()
		})
	}
	return true
}

// listNewImages returns the images that a change's tasks need, and the service's current ones do not.
func (s *submission) listNewImages(snap *store.Snapshot, c *cluster.ServiceChange) (images []string) {
	if c.Spec == nil || cluster.IsStopped(c.Spec) {
		return nil
	}

	var known []string
	if old, ok := store.Get[*cluster.Service](snap, c.ID); ok {
		known = slices.Collect(cluster.ImageRefs(&cmp.Or(old.SpecInForce(), &old.Spec).TaskTemplate))
	}
	if s.lookups[c.Name].IsImageOnNode() {
		known = append(known, cluster.ImageOf(c.Spec))
	}

	for image := range cluster.ImageRefs(&c.Spec.TaskTemplate) {
		// The pull of a plain tag that the swarm shares would only wait for a registry that lacks it.
		_, isKept := snap.ImageByRef(image)
		isSharedTag := isKept && !cluster.IsSwarmImage(image)
		if !isSharedTag && !slices.Contains(known, image) && !slices.Contains(images, image) {
			images = append(images, image)
		}
	}
	return images
}

// planPulls returns the pulls for one change.
func (s *submission) planPulls(snap *store.Snapshot, c *cluster.ServiceChange, now time.Time) []cluster.ImagePull {
	images := s.listNewImages(snap, c)
	if len(images) == 0 {
		return nil
	}

	nodes, areCandidates := choosePullNodes(snap, c, now)
	if len(nodes) == 0 {
		return nil
	}

	// A followed tag gets its digest from its next check, which knows the ones that were rolled back.
	failure := s.lookups[c.Name].Failure
	isUnknown := failure != nil && !failure.IsAbsent() && !cluster.FollowsTag(c.Spec)

	var pulls []cluster.ImagePull
	for _, image := range images {
		isOfContainer := image == cluster.ImageOf(c.Spec)
		pulls = append(pulls, cluster.ImagePull{
			Service:      c.Name,
			Image:        image,
			Nodes:        nodes,
			NeedsOne:     areCandidates,
			NeedsDigest:  isOfContainer && isUnknown,
			ReadsVolumes: isOfContainer && slices.Contains(s.unreadVolumes, c.Name),
		})
	}
	return pulls
}

// choosePullNodes returns the nodes that will probably run a changed service: those that run it now, or else the
// scheduler's best candidates. It leaves out nodes that are down.
func choosePullNodes(snap *store.Snapshot, c *cluster.ServiceChange, now time.Time) (ids []string, areCandidates bool) {
	next := &cluster.Service{Service: swarm.Service{ID: c.ID, Spec: *c.Spec}}
	eligible := control.EligibleNodes(snap, c.Spec)
	built, isBuilt := snap.ImageByRef(cluster.ImageOf(c.Spec))

	mayPull := map[string]bool{}
	for _, n := range eligible {
		// The platforms of the swarm's own images are not in the spec.
		hasPlatform := !isBuilt || cluster.SupportsPlatform(built.Platforms(), n.Description.Platform)
		mayPull[n.ID] = hasPlatform
	}
	add := func(id string, limit int) {
		if mayPull[id] && len(ids) < limit && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}

	if c.ID != "" {
		for t := range snap.TasksByService(c.ID) {
			if homes.IsLive(t) {
				add(t.NodeID, maxPullNodes)
			}
		}
	}
	if len(ids) > 0 {
		return ids, false
	}

	withRoom := placement.NodesFor(snap, []*cluster.Task{homes.NextTask(next, 1)}, now)
	for _, n := range slices.Concat(withRoom, eligible) {
		add(n.ID, maxPullCandidates)
	}
	return ids, true
}

// warnOfFailedLookups tells the user of the lookups that have failed, unless the preparation settles the matter.
func (s *submission) warnOfFailedLookups(snap *store.Snapshot, p *cluster.Preparation) {
	var unread []string
	for _, service := range s.Services {
		name := service.Spec.Name
		isPulled := p != nil && slices.ContainsFunc(p.Pulls, func(pull cluster.ImagePull) bool {
			return pull.Service == name && pull.Image == cluster.ImageOf(&service.Spec)
		})
		_, exists := snap.StackService(s.stack, name)
		failure := s.lookups[name].Failure

		switch {
		case failure == nil:
		case isPulled && s.RunsJobs: // Docker's deploy does not wait by default
			s.report(check.ImageLookup, "%s", describeDoubt(failure))
		case isPulled:
			s.out.DetachWarnings = append(s.out.DetachWarnings, describeDoubt(failure))
		case failure.IsAbsent() && s.lookups[name].IsImageOnNode():
			if exists || !s.RunsJobs {
				s.report(check.ImageLookup,
					"%s is in no registry: %s can run only on the nodes that have it", failure.Image, name)
			}
		case exists || !s.RunsJobs: // Docker's deploy is silent about a new service
			s.report(check.ImageLookup, "%s", failure.Warning())
		}

		isAbsent := failure != nil && failure.IsAbsent()
		if slices.Contains(s.unreadVolumes, name) && !isPulled && !isAbsent {
			unread = append(unread, name)
		}
	}

	if len(unread) > 0 {
		s.report(check.ImageVolume, "%s", imageprep.DescribeUnreadVolumes(unread))
	}
}

func describeDoubt(failure *control.LookupFailure) string {
	return fmt.Sprintf("cannot look up image %s: %s. Unless a node can pull it, "+
		"the revision fails and no service changes", failure.Image, failure.Cause())
}
