package deployed

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Stack is what the swarm had of a stack when a command read it. It is never changed afterwards.
type Stack struct {
	Name  string
	State shoalapi.Stack // brief
	// Services holds the services by their full names. It is nil if they could not be read.
	// After a partial read, most have only an ID and a name; see [Stack.Complete].
	Services map[string]swarm.Service
}

// Has reports whether the stack has the service with this name in the files.
func (s Stack) Has(service string) bool { return s.Services[s.Name+"_"+service].ID != "" }

// Image returns the image of the service with this full name, or "".
func (s Stack) Image(service string) string { return cluster.ImageOf(new(s.Services[service].Spec)) }

// LastImage is like [Stack.Image], but also returns the image that the swarm remembers for a removed service.
func (s Stack) LastImage(service string) string {
	return cmp.Or(s.Image(service), s.State.RemovedImages[service].Image)
}

// Build returns the image and the platforms of the service with this name in the files. It returns nothing unless the
// image is the swarm's.
func (s Stack) Build(service string) (image string, platforms []swarm.Platform) {
	task := s.Services[s.Name+"_"+service].Spec.TaskTemplate
	if task.ContainerSpec == nil || cluster.SwarmImageID(task.ContainerSpec.Image) == "" {
		return "", nil
	}
	if task.Placement != nil {
		platforms = task.Placement.Platforms
	}
	return task.ContainerSpec.Image, platforms
}

// ListRunning returns the sorted names of the services that are not stopped.
func (s Stack) ListRunning() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.Services)), func(name string) bool {
		return cluster.IsStopped(new(s.Services[name].Spec))
	})
}

// ListOthers returns the sorted names of the services that are not among specs.
func (s Stack) ListOthers(specs []swarm.ServiceSpec) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.Services)), func(name string) bool {
		return slices.ContainsFunc(specs, func(spec swarm.ServiceSpec) bool { return spec.Name == name })
	})
}

// FindOutcome returns the outcome of the revision with the ID, or a zero one.
func FindOutcome(stack shoalapi.Stack, id string) cluster.Outcome {
	for _, r := range stack.Revisions {
		if r.ID == id {
			return r.Outcome
		}
	}
	return cluster.Outcome{}
}
