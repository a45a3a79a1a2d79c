package cluster

import "github.com/moby/moby/api/types/swarm"

// A user stops a service by scaling it to zero. Two rules follow from that, and this file answers the question of each:
//
//   - A stop holds until a user starts or deploys. A rollout that was under way does not undo it.
//   - A start runs the current spec. The template from before the stop does not serve while hooks run.

// IsStopped reports whether a spec is that of a replicated service without replicas.
func IsStopped(spec *swarm.ServiceSpec) bool {
	r := spec.Mode.Replicated
	return r != nil && r.Replicas != nil && *r.Replicas == 0
}

// WasStoppedBefore reports whether the service is stopped, and has not changed since before another one was created.
func (s *Service) WasStoppedBefore(other *Service) bool {
	return IsStopped(&s.Spec) && s.UpdatedAt.Before(other.CreatedAt)
}

// WasStoppedDuring reports whether a user has stopped the service since a rollout began, and has not started it again.
func (s *Service) WasStoppedDuring(r *Rollout) bool {
	if s.StoppedDuring == 0 || s.StoppedDuring != r.BaseIndex || !IsStopped(&s.Spec) {
		return false
	}

	for _, c := range r.Changes {
		if c.Name == s.Spec.Name && c.Spec != nil && IsStopped(c.Spec) {
			return false // the revision itself takes the replicas away
		}
	}
	return true
}

// StartsAfterHooks reports whether the service waits for its hooks or dependencies, and gets no replica until then: it
// is new, or it was stopped. Its PreviousSpec is then only the target of a rollback.
func (s *Service) StartsAfterHooks() bool {
	return s.HookWait != nil && (s.PreviousSpec == nil || IsStopped(s.PreviousSpec))
}

// SpecBeforeUpdate returns the spec from which the latest update takes the service's tasks, or nil. After a restart
// that is not the PreviousSpec, whose program may have been replaced long ago.
func (s *Service) SpecBeforeUpdate() *swarm.ServiceSpec {
	if s.WasOnlyOperated {
		return &s.Spec
	}
	return s.PreviousSpec
}
