package cluster

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
)

// LabelSide marks a side task and its container in the API, with the value of [Side.String].
const LabelSide = "shoal.side"

// SideKind is why a side task runs.
type SideKind string

// The kinds of side task.
const (
	SidePreStart SideKind = "pre-start" // a hook of [LabelPreStart]
	SideRun      SideKind = "run"       // a user's one-off command
)

// Side marks a side task: a task of a service that runs one command once, beside the replicas and with their secrets,
// networks, volumes and placement. It has no slot, published port, DNS entry, reservation, health check, hook or
// restart. Its desired state is complete while it may run.
type Side struct {
	Kind SideKind
	// Hook is the position of a pre-start hook in its list, from 1.
	Hook int `json:"Step,omitempty"`
	// Slot is the replica whose volumes the task uses; see [Task.DataSlot].
	Slot int `json:",omitempty"`
	// ConsoleSize is the height and width with which the terminal of a one-off command begins.
	ConsoleSize [2]uint16 `json:",omitzero"`
}

// String returns what follows the service's name in the task's: "pre-start.2" or "run".
func (s *Side) String() string {
	if s.Hook == 0 {
		return string(s.Kind)
	}
	return string(s.Kind) + "." + strconv.Itoa(s.Hook)
}

// IsSide reports whether the task is a side task, and so no replica.
func (t *Task) IsSide() bool { return t.Side != nil }

// IsHook reports whether the task runs a hook of [LabelPreStart].
func (t *Task) IsHook() bool { return t.IsSide() && t.Side.Kind == SidePreStart }

// DataSlot returns the slot whose volumes the task uses, and that templates expand to. A side task borrows the first.
func (t *Task) DataSlot() int {
	if t.IsSide() {
		return t.Side.Slot
	}
	return t.Slot
}

// SideCommand returns what a side task runs, on one short line.
func (t *Task) SideCommand() string {
	c := t.Spec.ContainerSpec
	return Hook{Command: slices.Concat(c.Command, c.Args), Image: c.Image}.String()
}

// NewSideTask returns a side task with the template of svc. The planners give it addresses and a node. The task's
// ContainerSpec is its own, so the caller may assign to its fields.
func NewSideTask(svc *Service, side Side, id string, now time.Time) *Task {
	if svc.Spec.Mode.Replicated != nil {
		side.Slot = 1
	}

	t := &Task{
		ServiceName: svc.Spec.Name,
		SpecVersion: svc.Version.Index,
		Access:      AccessOf(svc),
		Side:        &side,
	}
	t.ID = id
	t.ServiceID = svc.ID
	t.DesiredState = swarm.TaskStateComplete
	t.Labels = map[string]string{}
	maps.Copy(t.Labels, svc.Spec.Labels)
	t.Labels[LabelSide] = side.String()

	t.Spec = deepCopy(svc.Spec.TaskTemplate)
	t.Spec.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	for i := range t.Spec.Networks {
		t.Spec.Networks[i].Aliases = nil
	}
	if p := t.Spec.Placement; p != nil {
		p.MaxReplicas = 0
	}
	if r := t.Spec.Resources; r != nil {
		r.Reservations = nil // the replicas may have taken all room
	}

	c := t.Spec.ContainerSpec
	c.Healthcheck = &container.HealthConfig{Test: []string{"NONE"}}
	maps.DeleteFunc(c.Labels, func(key, _ string) bool { return slices.Contains(HookLabels, key) })

	t.Status = swarm.TaskStatus{State: swarm.TaskStateNew, Message: "created", Timestamp: now}
	if len(SwarmNetworkIDs(&t.Spec)) == 0 { // no address to allocate: go straight to placement
		t.Status.State, t.Status.Message = swarm.TaskStatePending, "pending task scheduling"
	}
	return t
}

// NewHookTask returns the side task for a hook of the service's own template, which is numbered from 1.
func NewHookTask(svc *Service, number int, id string, now time.Time) *Task {
	step := HooksOf(&svc.Spec.TaskTemplate, LabelPreStart)[number-1]
	t := NewSideTask(svc, Side{Kind: SidePreStart, Hook: number}, id, now)

	// The service's entrypoint would start its server.
	c := t.Spec.ContainerSpec
	c.Command, c.Args = nil, step.Command
	c.OpenStdin = false

	// A slot volume that is new to the service must first take the data of the replica's anonymous one.
	if old := svc.PreviousSpec; old != nil {
		kept := SlotVolumePaths(old.Name, &old.TaskTemplate)
		for i, m := range c.Mounts {
			if IsSlotVolume(old.Name, m) && !slices.Contains(kept, m.Target) {
				c.Mounts[i].Source = ""
			}
		}
	}

	for _, variable := range step.Environment {
		name, _, _ := strings.Cut(variable, "=")
		c.Env = slices.DeleteFunc(c.Env, func(v string) bool { return strings.HasPrefix(v+"=", name+"=") })
		c.Env = append(c.Env, variable)
	}

	if step.Image != "" {
		c.Image = step.Image
	}
	if step.User != "" {
		c.User = step.User
	}
	if step.WorkingDir != "" {
		c.Dir = step.WorkingDir
	}
	if step.Privileged {
		if t.Access == nil {
			t.Access = &Access{}
		}
		t.Access.Privileged = true
		t.Labels[LabelPrivileged] = "true"
	}
	return t
}
