package migrate

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// Fate is whether and how a service is copied. A plain copy would repeat finished work.
type Fate int

// The fates of a service.
const (
	Copied       Fate = iota
	Ended             // it has ended for good, and is copied with 0 replicas
	LeftOut           // it would do its work again
	StillRunning      // it is a job, and left out before its end
)

// Adapt returns the spec with which a service is copied, and its fate. tasks are its own.
func Adapt(s swarm.Service, tasks []swarm.Task) (swarm.ServiceSpec, Fate) {
	spec, mode := withChosenPorts(withoutDockerDefaults(s.Spec), s.Endpoint.Ports), s.Spec.Mode
	isJob := mode.ReplicatedJob != nil || mode.GlobalJob != nil
	isOver := len(tasks) > 0 && !slices.ContainsFunc(tasks, isToRun)
	switch {
	case isJob && slices.ContainsFunc(tasks, isToRun) && !cluster.Scheduled(&spec):
		return spec, StillRunning
	case isJob && !cluster.Scheduled(&spec): // a scheduled one waits for its time
		return spec, LeftOut
	case isOver && mode.Global != nil && hasEnded(tasks): // it has no count of replicas
		return spec, LeftOut
	case isOver && mode.Replicated != nil && !isZero(mode.Replicated.Replicas) && hasEnded(tasks):
		spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64)}
		return spec, Ended
	}

	return spec, Copied
}

// addService adds a service to those that are copied, or to those that are left out. tasks are its own.
func (src *sourceSwarm) addService(s swarm.Service, tasks []swarm.Task) {
	spec, fate := Adapt(s, tasks)
	switch fate {
	case StillRunning:
		src.leftOut = append(src.leftOut, spec.Name+" (still running)")
		return
	case LeftOut:
		src.leftOut = append(src.leftOut, spec.Name)
		return
	case Ended:
		src.ended = append(src.ended, spec.Name)
	}

	s.Spec = spec
	src.services = append(src.services, s)
}

func isZero(n *uint64) bool { return n != nil && *n == 0 }

// isToRun reports whether a task runs or will. A job's tasks keep their desired state when they end.
func isToRun(t swarm.Task) bool {
	switch t.DesiredState {
	case swarm.TaskStateReady, swarm.TaskStateRunning:
		return true
	case swarm.TaskStateComplete:
		return !hasExited(t) && t.Status.State != swarm.TaskStateShutdown
	}

	return false
}

func hasExited(t swarm.Task) bool {
	return slices.Contains(
		[]swarm.TaskState{swarm.TaskStateComplete, swarm.TaskStateFailed, swarm.TaskStateRejected}, t.Status.State)
}

// hasEnded reports whether the latest of tasks has exited by itself, and was not stopped, as by a drain.
func hasEnded(tasks []swarm.Task) bool {
	return hasExited(slices.MaxFunc(tasks, func(a, b swarm.Task) int { return a.CreatedAt.Compare(b.CreatedAt) }))
}

// withoutDockerDefaults drops what Docker's API adds to every spec. To an older leader, a deploy without it is a
// change.
func withoutDockerDefaults(s swarm.ServiceSpec) swarm.ServiceSpec {
	container := *s.TaskTemplate.ContainerSpec
	if container.Isolation.IsDefault() {
		container.Isolation = ""
	}
	if s.TaskTemplate.Runtime == swarm.RuntimeContainer {
		s.TaskTemplate.Runtime = ""
	}

	s.TaskTemplate.ContainerSpec = &container
	return s
}

// withChosenPorts writes the ports that Docker has chosen on its routing mesh into the spec, since clients know them.
func withChosenPorts(s swarm.ServiceSpec, published []swarm.PortConfig) swarm.ServiceSpec {
	if s.EndpointSpec == nil {
		return s
	}

	endpoint := *s.EndpointSpec
	endpoint.Ports = slices.Clone(endpoint.Ports)
	for i, p := range endpoint.Ports {
		chosen := slices.IndexFunc(published, func(c swarm.PortConfig) bool {
			isUsed := slices.ContainsFunc(endpoint.Ports, func(o swarm.PortConfig) bool {
				return o.PublishedPort == c.PublishedPort && o.Protocol == c.Protocol
			})

			return !isUsed && c.TargetPort == p.TargetPort && c.Protocol == p.Protocol && c.PublishMode == p.PublishMode
		})
		if p.PublishedPort == 0 && chosen >= 0 {
			endpoint.Ports[i].PublishedPort = published[chosen].PublishedPort
		}
	}

	s.EndpointSpec = &endpoint
	return s
}
