package observe

import (
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// UsesVolume reports whether one of the stack's services needs a volume, or will when it is started again.
func (s *Status) UsesVolume(v cluster.VolumeStatus) bool {
	for _, service := range s.services {
		if deployed.UsesVolume(&service.Spec, &v) {
			return true
		}
	}
	return false
}

// DescribeUnstarted returns "web is stopped" for the services that the revision has changed, but that stay stopped by
// hand. It returns "" if there are none.
func (r Snapshot) DescribeUnstarted() string {
	var names []string
	for _, change := range r.submitted.ChangesByHand {
		s := r.findService(change.Service)
		isChanged := s.api.Version != r.before[s.Name].Version
		if change.Kind == shoalapi.DriftStopped && isChanged && cluster.IsStopped(&s.api.Spec) {
			names = append(names, s.Name)
		}
	}

	if len(names) == 0 {
		return ""
	}
	return subjectWithVerb(names, "is", "are") + " stopped"
}
