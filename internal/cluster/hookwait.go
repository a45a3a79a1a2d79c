package cluster

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"
)

// HookWait keeps a service's new template from its tasks until its dependencies are ready for it and its hooks
// ([LabelPreStart]) have succeeded. Meanwhile the service's PreviousSpec does not change, and new tasks are made from
// it; see [Service.InForce] and [Service.StartsAfterHooks].
type HookWait struct {
	// Started counts the hooks of the new template that have been given a task.
	Started int `json:",omitempty"`
	// Task is the ID of the latest of these tasks. It is written together with that task, so no hook runs twice.
	Task string `json:",omitempty"`
	// Run is the run of a scheduled job that the waiting update began, or 0. It waits, unlike those of the schedule.
	Run uint64 `json:",omitempty"`
	// Failed is set if a hook has failed, or a dependency was rolled back. The wait then goes on, with the update
	// paused, until the next update or a rollback.
	Failed bool `json:",omitempty"`
	// Abandoned is set by a rollback, until the planner has told the hook to stop and ended the wait for hooks.
	Abandoned bool `json:",omitempty"`
	// Gated makes the service go on waiting after its last hook, until the stack's [Rollout] has come to the service.
	Gated bool `json:",omitempty"`
}

// HasPassed reports whether a gated service has run all its hooks.
func (h *HookWait) HasPassed() bool { return h.Started > 0 && h.Task == "" && !h.Failed }

// PreStartHooks returns the hooks that run before the service's replicas get its template.
func (s *Service) PreStartHooks() []Hook { return HooksOf(&s.Spec.TaskTemplate, LabelPreStart) }

// HookWaitIsIdle reports whether a service that waits for its hooks has no replica to prepare for. Its hooks wait until
// it is scaled up.
func (s *Service) HookWaitIsIdle() bool {
	return s.Spec.Mode.Replicated != nil && s.Replicas() == 0 && *s.HookWait == HookWait{}
}

// KeepsPrevious reports whether the service's template is kept from its replicas: it waits for its hooks or
// dependencies, or for the promotion of its canaries.
func (s *Service) KeepsPrevious() bool { return s.HookWait != nil || s.AwaitsPromotion() }

// InForce returns the service as far as its replicas are concerned. That is s, unless [Service.KeepsPrevious]: then it
// is a shallow copy with the template, host ports and [Access] of the PreviousSpec, and without a version. A service
// that has waited for its hooks since its creation has no template in force, and ok is false.
func (s *Service) InForce() (inForce *Service, ok bool) {
	if !s.KeepsPrevious() {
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

// SpecInForce returns the spec from which the service's replicas are made, or nil if it has waited for its hooks since
// its creation.
func (s *Service) SpecInForce() *swarm.ServiceSpec {
	if s.KeepsPrevious() {
		return s.PreviousSpec
	}
	return &s.Spec
}

// withAccessLabels returns a copy of labels in which those for [Access] and egress are the ones of from.
func withAccessLabels(labels, from map[string]string) map[string]string {
	out := make(map[string]string, len(labels))
	maps.Copy(out, labels)
	copyLabels(out, from, PartEgress)

	for _, key := range []string{LabelPrivileged, LabelDevices, LabelDeviceRules, LabelPolicy} {
		delete(out, key)
		if value, ok := from[key]; ok {
			out[key] = value
		}
	}
	return out
}

// Templates returns the templates from which the service may get tasks: its own and, if that is another, the one in
// force. What they name is in use.
func (s *Service) Templates() []*swarm.TaskSpec {
	if s.KeepsPrevious() && s.PreviousSpec != nil {
		return []*swarm.TaskSpec{&s.Spec.TaskTemplate, &s.PreviousSpec.TaskTemplate}
	}
	return []*swarm.TaskSpec{&s.Spec.TaskTemplate}
}

// IsReverted reports whether a service that waits for its hooks has been given its template in force again.
func (s *Service) IsReverted() bool {
	return s.PreviousSpec != nil && SameTemplate(s.PreviousSpec, &s.Spec)
}

// RunWaits reports whether the service is a job whose current run gets no task before its wait for hooks has ended.
// Only a schedule starts runs with the template in force.
func (s *Service) RunWaits() bool {
	if s.HookWait == nil || s.JobStatus == nil {
		return false
	}
	return !Scheduled(&s.Spec) || s.PreviousSpec == nil || s.HookWait.Run == s.JobStatus.JobIteration.Index
}

// Networks returns the network attachments of [Service.Templates]. Where both have one, the template in force counts.
func (s *Service) Networks() []swarm.NetworkAttachmentConfig {
	inForce, _ := s.InForce()
	networks := inForce.Spec.TaskTemplate.Networks
	for _, n := range s.Spec.TaskTemplate.Networks {
		if !UsesNetwork(&inForce.Spec.TaskTemplate, n.Target) {
			networks = append(slices.Clip(networks), n)
		}
	}
	return networks
}

// NetworkIDs returns the IDs of the swarm's networks among [Service.Networks].
func (s *Service) NetworkIDs() []string {
	return SwarmNetworkIDs(&swarm.TaskSpec{Networks: s.Networks()})
}
