package template

import (
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// SlotName expands a mount's source for the task's slot. ok is false if the template is invalid, or if another task of
// the slot or another node would get a different name.
func SlotName(t *cluster.Task, source string) (name string, ok bool) {
	// Planners call this for every task, so spare the usual templates the parser.
	name = strings.ReplaceAll(source, "{{.Service.Name}}", t.ServiceName)
	if slot := t.DataSlot(); slot != 0 {
		name = strings.ReplaceAll(name, "{{.Task.Slot}}", strconv.Itoa(slot))
	}
	if !hasTemplate(name) {
		return name, true
	}

	expandWith := func(filler string) (string, error) {
		other := cluster.ShallowCopy(t)
		other.ID = strings.Repeat(filler, 25) // as long as a real ID, for templates that slice it
		return expand(factsOf(other, Node{other.ID, other.ID, filler, filler}), source, nil)
	}

	first, errFirst := expandWith("a")
	second, errSecond := expandWith("b")
	return first, errFirst == nil && errSecond == nil && first == second
}

// VolumeName returns the name by which to compare a task's mount source with others, because several spellings can mean
// one volume. A template that the task's slot does not determine stays as it is.
func VolumeName(t *cluster.Task, source string) string {
	if name, ok := SlotName(t, source); ok {
		return name
	}
	return source
}

// FirstVolumeName returns the [VolumeName] for a service's first replica, which is how another service would name it.
func FirstVolumeName(spec *swarm.ServiceSpec, source string) string {
	if !hasTemplate(source) {
		return source
	}

	first := &cluster.Task{ServiceName: spec.Name}
	first.Slot, first.Labels = 1, spec.Labels
	first.ServiceID = "{{.Service.ID}}" // a spec has no ID, so that part stays unexpanded
	return VolumeName(first, source)
}

// WrittenVolumes returns the named volumes to which a service's first replica writes, by their paths. spec may be nil.
func WrittenVolumes(spec *swarm.ServiceSpec) map[string]string {
	if spec == nil || spec.TaskTemplate.ContainerSpec == nil {
		return nil
	}

	volumes := map[string]string{}
	for _, m := range spec.TaskTemplate.ContainerSpec.Mounts {
		if m.Type == mount.TypeVolume && cluster.HoldsData(m) {
			volumes[m.Target] = FirstVolumeName(spec, m.Source)
		}
	}
	return volumes
}
