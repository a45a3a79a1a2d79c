package template

import (
	"strconv"
	"strings"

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
