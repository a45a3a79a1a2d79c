package observe

import (
	"slices"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/status"
)

// UsesVolume reports whether one of the stack's services needs a volume, or will when it is started again.
func (s *Survey) UsesVolume(v cluster.VolumeStatus) bool {
	for _, service := range s.services {
		if deployed.UsesVolume(&service.Spec, &v) {
			return true
		}
	}
	return false
}

// HasFailedStart reports whether the named service has had no task since its stop, because its pre_start hook failed.
func (s *Survey) HasFailedStart(name string) bool {
	service := s.services[name]
	wasStopped := service.PreviousSpec != nil && cluster.IsStopped(service.PreviousSpec)
	isHeld := func(other shoalapi.StackService) bool { return other.Name == name && other.Steps.Held }
	return wasStopped && status.UpdateFailed(&service) && slices.ContainsFunc(s.Services, isHeld)
}

// DescribeUnstarted returns "web is stopped" for the services that the revision has changed, but that stay stopped by
// hand. It returns "" if there are none.
func (r Snapshot) DescribeUnstarted() string {
	var names []string
	for _, change := range r.submitted.ChangesByHand {
		s := r.findService(change.Service)
		isChanged := s.api.Version != r.before[s.Name].Version
		if change.Kind == shoalapi.HandStopped && isChanged && cluster.IsStopped(&s.api.Spec) {
			names = append(names, s.Name)
		}
	}

	if len(names) == 0 {
		return ""
	}
	return subjectWithVerb(names, "is", "are") + " stopped"
}
