package cluster

import (
	"maps"

	"github.com/moby/moby/api/types/swarm"
)

// Hold keeps a service's new template from its tasks until its dependencies are ready for it and its steps
// ([LabelPreStart]) have succeeded. Meanwhile the service's PreviousSpec does not change, and new tasks are made from
// it; see [Service.InForce]. It needs [Level4].
//
// A hold whose step has failed stays, with the UpdateStatus paused, until the next update or a rollback.
type Hold struct {
	// Started counts the steps of the new template that have been given a task.
	Started int `json:",omitempty"`
	// Task is the ID of the latest of these tasks. It is written together with that task, so no step runs twice.
	Task string `json:",omitempty"`
	// Run is the run of a scheduled job that the held update began, or 0. It waits, unlike those of the schedule.
	Run uint64 `json:",omitempty"`
}

// InForce returns the service as far as its tasks are concerned. That is s, unless it is held: then it is a shallow
// copy with the template, host ports and [Access] of the PreviousSpec, and without a version. A service that has been
// held since its creation has no template in force, and ok is false.
func (s *Service) InForce() (inForce *Service, ok bool) {
	if s.Held == nil {
		return s, true
	}
	if s.PreviousSpec == nil {
		return s, false
	}

	c := *s
	c.Version = swarm.Version{}
	c.Spec.TaskTemplate = s.PreviousSpec.TaskTemplate
	c.Spec.EndpointSpec = s.PreviousSpec.EndpointSpec
	c.Spec.Labels = withAccessLabels(s.Spec.Labels, s.PreviousSpec.Labels)
	return &c, true
}

// withAccessLabels returns a copy of labels in which those that request [Access] are the ones of from.
func withAccessLabels(labels, from map[string]string) map[string]string {
	out := make(map[string]string, len(labels))
	maps.Copy(out, labels)

	for _, key := range []string{LabelPrivileged, LabelDevices} {
		delete(out, key)
		if value, ok := from[key]; ok {
			out[key] = value
		}
	}
	return out
}

// Templates returns the templates from which the service may get tasks: its own and, while it is held, the one in
// force. What they name is in use.
func (s *Service) Templates() []*swarm.TaskSpec {
	if s.Held != nil && s.PreviousSpec != nil {
		return []*swarm.TaskSpec{&s.Spec.TaskTemplate, &s.PreviousSpec.TaskTemplate}
	}
	return []*swarm.TaskSpec{&s.Spec.TaskTemplate}
}

// StepFailed reports whether the service is held, and stays so until a user acts.
func (s *Service) StepFailed() bool {
	return s.Held != nil && s.UpdateStatus != nil && s.UpdateStatus.State == swarm.UpdateStatePaused
}
