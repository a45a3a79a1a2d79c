package observe

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// announceRerun warns when the rollout starts a finished job again, which the plan could not foresee.
func (r *rollout) announceRerun(s serviceView) {
	if r.restarts == nil {
		r.restarts = map[string]uint64{}
	}

	restarts := s.api.Spec.TaskTemplate.ForceUpdate
	before, wasSeen := r.restarts[s.api.ID]
	r.restarts[s.api.ID] = restarts
	if !wasSeen || restarts <= before || s.api.ID == "" || cluster.MustKeepRunning(&s.api.Spec) {
		return
	}

	// A migration that has failed waits for nobody. Its dependents may restart for their seeded volumes.
	job := cluster.Service{Service: s.api}
	isStalled := func(other serviceView) bool {
		return !other.isUp() && slices.ContainsFunc(job.Dependencies(), func(d cluster.Dependency) bool {
			isOnOther := slices.Contains(d.CandidateNames(job.Spec.Labels), other.Name)
			return isOnOther && d.Condition != cluster.ServiceCompleted
		})
	}
	if i := slices.IndexFunc(r.services, isStalled); i >= 0 {
		r.outages.printer.Warnf("%s runs again, because %s is not ready and may be waiting for it.",
			s.Name, r.services[i].Name)
	}
}
