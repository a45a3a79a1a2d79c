package cluster

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// UpdateOrderOf returns the order in which an update to the spec replaces tasks.
func UpdateOrderOf(spec *swarm.ServiceSpec) swarm.UpdateOrder {
	switch c := spec.UpdateConfig; {
	case c != nil && c.Order != "":
		return c.Order
	case DefaultsToStartFirst(spec):
		return swarm.UpdateOrderStartFirst
	}
	return swarm.UpdateOrderStopFirst
}

// RollbackOrderOf returns the order in which a rollback to the spec replaces tasks.
func RollbackOrderOf(spec *swarm.ServiceSpec) swarm.UpdateOrder {
	switch c := spec.RollbackConfig; {
	case c != nil && c.Order != "":
		return c.Order
	case IsComposeMode(spec.Labels):
		// Whether two versions may run at once does not depend on the direction.
		return UpdateOrderOf(spec)
	}
	return swarm.UpdateOrderStopFirst
}

// RollsBackByDefault reports whether a service leaves it to its stack to roll a failed revision back: it has that
// behavior, and sets no failure action of its own.
func RollsBackByDefault(spec *swarm.ServiceSpec) bool {
	action := cmp.Or(spec.UpdateConfig, &swarm.UpdateConfig{}).FailureAction
	return IsComposeMode(spec.Labels) && action == ""
}

// HasStarted reports whether the task's program has run, however briefly. Where the status does not tell, it reports
// true, since callers ask in order to protect data.
func (t *Task) HasStarted() bool {
	switch state := t.Status.State; {
	case !t.RunningAt.IsZero():
		return true
	case t.Predecessor != "", state == swarm.TaskStateRejected, StateBefore(state, swarm.TaskStateStarting):
		return false
	case state == swarm.TaskStateShutdown:
		return t.Status.ContainerStatus != nil
	}

	couldNotExecute := t.Finding != nil && t.Finding.Kind.IsPermanent()
	return !couldNotExecute
}

// ProbeSpec returns the template that the node of a probe gets; see [Task.IsProbe]. It lacks what a container can only
// be given after its predecessor has stopped: slot volumes, and the namespaces of other tasks.
func (t *Task) ProbeSpec() swarm.TaskSpec {
	spec := deepCopy(t.Spec)
	c := spec.ContainerSpec
	c.Mounts = slices.DeleteFunc(c.Mounts, func(m mount.Mount) bool { return IsSlotVolume(t.ServiceName, m) })
	maps.DeleteFunc(c.Labels, func(key, _ string) bool { return slices.Contains(DonorLabels, key) })
	return spec
}

// MessageNeedsVolume is the Status.Message of a ready task that will not start until the older task of its slot has
// stopped, since both mount a volume that only their images declare. The managers answer by stopping the older task.
// The text must never change.
const MessageNeedsVolume = "waiting for the previous task to release a volume"
