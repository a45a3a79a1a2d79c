package cluster

import (
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"
)

// This file has the comparisons of specs. None of them counts the settings of volumes, which restart no task.
//
//	Comparison                  Also ignores               Also compares                  The question
//	SameTemplate                                                                          Is this that template?
//	SameTemplateButForRestarts  forced updates, restarts                                  Is this the revision's template?
//	SameContainer               restarts, placement, ./                                   May a task inherit the files?
//	SameTasks                   placement                  host ports, Access, egress     Is there anything to try?
//	Task.MatchesService                                    host ports, Access, egress     Must the task be replaced?
//
// Except for SameContainer, they compare specs as stored. For the spec of a request, control.SameSpec first fills in
// Docker's defaults, and compares everything.

// SameTemplate reports whether the tasks of two specs have the same template. The settings of volumes do not count.
func SameTemplate(a, b *swarm.ServiceSpec) bool {
	return reflect.DeepEqual(WithoutVolumeSettings(a.TaskTemplate), WithoutVolumeSettings(b.TaskTemplate))
}

// SameTemplateButForRestarts is [SameTemplate], but a forced update or a restart does not count either.
func SameTemplateButForRestarts(a, b *swarm.ServiceSpec) bool {
	restarted := *b
	restarted.TaskTemplate.ForceUpdate = a.TaskTemplate.ForceUpdate
	return SameTemplate(a, &restarted)
}

// SameContainer reports whether two templates differ in nothing but restarts, placement, the settings of volumes and
// the version of their ./ mounts' files. Under Compose, an edit of those keeps the container too.
func SameContainer(a, b *swarm.TaskSpec) bool {
	normalize := func(template *swarm.TaskSpec) swarm.TaskSpec {
		normal := WithShownDefaults(WithoutVolumeSettings(*template)) // a rollback stores a spec with those
		normal.ForceUpdate %= restartStep
		normal.Placement = nil
		normal.ContainerSpec = withoutFileVersions(&normal)
		return normal
	}
	return reflect.DeepEqual(normalize(a), normalize(b))
}

// MayInheritFilesOf reports whether the task runs the same container as an earlier one, with the same privileges and
// the same egress. Otherwise an operator could leave files in a container that only an admin may enter, or read them.
func (t *Task) MayInheritFilesOf(previous *Task) bool {
	return SameContainer(&previous.Spec, &t.Spec) && reflect.DeepEqual(previous.Access, t.Access) &&
		sameEgress(previous.Labels, t.Labels)
}

// SameTasks reports whether the tasks of two specs run the same, so that there is nothing to try. Where they run does
// not count.
func SameTasks(a, b *swarm.ServiceSpec) bool {
	placedAsA := *b
	placedAsA.TaskTemplate.Placement = a.TaskTemplate.Placement

	accessA, _ := ParseAccess(a.Labels) // validated with the spec
	accessB, _ := ParseAccess(b.Labels)
	return SameTemplate(a, &placedAsA) && reflect.DeepEqual(accessA, accessB) && sameEgress(a.Labels, b.Labels) &&
		slices.Equal(HostPorts(a.EndpointSpec), HostPorts(b.EndpointSpec))
}

// MatchesService reports whether the task is up to date with the service's task template, host-mode ports, [Access]
// and egress. The settings of its volumes do not count. A side task matches nothing.
func (t *Task) MatchesService(s *Service) bool {
	if t.IsSide() {
		return false
	}
	if t.SpecVersion == s.Version.Index && t.SpecVersion != 0 {
		return true
	}

	return reflect.DeepEqual(WithoutVolumeSettings(t.Spec), WithoutVolumeSettings(s.Spec.TaskTemplate)) &&
		slices.Equal(t.HostPorts, HostPorts(s.Spec.EndpointSpec)) &&
		reflect.DeepEqual(t.Access, AccessOf(s)) && sameEgress(t.Labels, s.Spec.Labels)
}
