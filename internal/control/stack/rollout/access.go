package rollout

import "shoal.dev/shoal/internal/cluster"

// FindChangedAccess returns the failure of a rollout that would overwrite ports, routes or an egress list that another
// command has changed, or nil. A mix of both versions would be one that nobody has asked for.
func (v *View) FindChangedAccess() *Failure {
	for _, c := range v.work() {
		s := v.services[c.Name]
		if s == nil || !c.ExposureWasChanged(&s.Spec) {
			continue
		}
		if cluster.ExposureOf(&s.Spec).Digest() == cluster.ExposureOf(c.Spec).Digest() {
			continue // the command has made the revision's own change
		}

		// The failure names no service. That lets the rollout take the new template back from this service too, if only
		// its hooks or canaries have run it.
		reason := "the ports, routes or egress list of service " + c.Name + " were changed by another command"
		return &Failure{State: cluster.RevisionSuperseded, Reason: reason}
	}
	return nil
}
