package view

import (
	"fmt"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/drain"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
)

// DescribeChanges adds to the plan of a dry run its effects on tasks. The result has none of the IDs that the run made
// up, so that equal runs have equal descriptions. It leaves out the configs that hold revisions.
func DescribeChanges(changes []shoalapi.DryRunChange, before, after *store.Snapshot) []wire.Change {
	out := []wire.Change{}
	for _, c := range changes {
		if config, ok := store.Get[*cluster.Config](after, c.ID); ok && cluster.RevisionNumber(&config.Spec) != 0 {
			continue
		}
		if config, ok := store.Get[*cluster.Config](before, c.ID); ok && cluster.RevisionNumber(&config.Spec) != 0 {
			continue
		}

		change := wire.Change{
			Kind:   c.Kind,
			Action: c.Action,
			Name:   c.Name,
			Effect: describeEffect(c, before, after),
			Notes:  c.Notes,
		}
		for _, f := range c.Fields {
			change.Fields = append(change.Fields, wire.Field(f))
		}

		// A rotation renames the old version and creates the new one.
		switch v := versionOf(after, c.ID); {
		case v.VersionOf != "" && versionOf(before, c.ID).VersionOf == "":
			continue
		case v.Number > 1 && c.Action == "create":
			change.Action = "rotate"
			change.Fields = []wire.Field{{Path: "Version", From: fmt.Sprint(v.Number - 1), To: fmt.Sprint(v.Number)}}
			change.Effect = "the old content becomes " + cluster.VersionedName(c.Name, v.Number-1)
		}

		out = append(out, change)
	}
	return out
}

// versionOf returns the zero value unless id is that of a secret or config.
func versionOf(snap *store.Snapshot, id string) cluster.Versioned {
	if s, ok := store.Get[*cluster.Secret](snap, id); ok {
		return s.Versioned
	}
	if c, ok := store.Get[*cluster.Config](snap, id); ok {
		return c.Versioned
	}
	return cluster.Versioned{}
}

func describeEffect(c shoalapi.DryRunChange, before, after *store.Snapshot) string {
	if n, ok := store.Get[*cluster.Node](after, c.ID); ok && n.Spec.Availability == swarm.NodeAvailabilityDrain {
		return describeDrain(n, after, len(c.Notes) > 0)
	}
	if c.Tasks == nil {
		return ""
	}

	var parts []string
	if c.Tasks.Runs {
		parts = append(parts, "the job runs")
	}
	if n := c.Tasks.Started; n > 0 {
		parts = append(parts, text.Count(n, "task")+" started")
	}
	if n := c.Tasks.Stopped; n > 0 {
		parts = append(parts, text.Count(n, "task")+" stopped")
	}
	if svc, ok := store.Get[*cluster.Service](after, c.ID); ok && c.Tasks.Replaced > 0 {
		parts = append(parts, text.Count(c.Tasks.Replaced, "task")+" replaced"+describePace(svc, c.Tasks.Replaced))
	}

	if canaries := describeCanaries(c, before, after); canaries != "" {
		parts = append(parts, canaries)
	}

	if len(parts) == 0 && c.Action == "update" {
		return "no task restarts"
	}
	if svc, ok := store.Get[*cluster.Service](after, c.ID); ok && svc.HookWait != nil && !svc.HookWait.Abandoned {
		parts = append(parts, "after its pre-start hooks and dependencies")
	}
	return strings.Join(parts, ", ")
}

// describeCanaries returns what an update does with the canaries of a service, or "".
func describeCanaries(c shoalapi.DryRunChange, before, after *store.Snapshot) string {
	old, existed := store.Get[*cluster.Service](before, c.ID)
	switch svc, exists := store.Get[*cluster.Service](after, c.ID); {
	case !existed || !exists:
	case old.InCanaryPhase() && svc.Canary == nil:
		return "the canaries are removed"
	case svc.AwaitsPromotion() && c.Tasks.Replaced > 0:
		return "once canaries of the new version are promoted"
	}
	return ""
}

func describePace(svc *cluster.Service, replaced int) string {
	config := svc.Spec.UpdateConfig
	if status.HasUpdateState(&svc.Service, swarm.UpdateStateRollbackStarted) {
		config = svc.Spec.RollbackConfig
	}

	switch {
	case replaced == 1:
		return ""
	case config == nil:
		return ", 1 at a time"
	case config.Parallelism == 0, config.Parallelism >= uint64(replaced):
		return ", all at once"
	}
	return fmt.Sprintf(", %d at a time", config.Parallelism)
}

func describeDrain(drained *cluster.Node, after *store.Snapshot, hasWarnings bool) string {
	stopped := 0
	for t := range after.TasksByNode(drained.ID) {
		if isCurrent(t) && !t.IsAttachment() {
			stopped++
		}
	}
	if stopped == 0 {
		return "no task restarts"
	}

	effect := text.Count(stopped, "task") + " stopped"
	if volumes := len(drain.FindRemains(after, drained.ID).Leaving); volumes > 0 {
		effect += ", with the data of " + text.Count(volumes, "volume") + " on this node"
	}

	for n := range store.List[*cluster.Node](after) {
		if n.Spec.Availability != swarm.NodeAvailabilityActive || n.Status.State != swarm.NodeStateReady {
			continue
		}
		if hasWarnings { // they name the exceptions
			return effect
		}
		return effect + "; replicas start on other nodes"
	}
	return effect + ", and no other node is active"
}

// LabelImage is the service label in which a deploy records the image as its file has it.
const LabelImage = "com.docker.stack.image"
