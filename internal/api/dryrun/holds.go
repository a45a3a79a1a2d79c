package dryrun

import (
	"fmt"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/lib/timespec"
	"shoal.dev/shoal/internal/volume/homes"
)

// describeHold returns what would precede the start of the service's new tasks, or what a rollback would stop.
func describeHold(after *store.Snapshot, id string) (notes []string) {
	svc, exists := store.Get[*cluster.Service](after, id)
	if !exists || svc.HookWait == nil {
		return nil
	}

	steps := cluster.HooksOf(&svc.Spec.TaskTemplate, cluster.LabelPreStart)
	switch held := svc.HookWait; {
	case held.Abandoned, svc.IsReverted():
		return []string{"Its update would stop waiting, and no pre_start hook would run."}
	case held.Failed:
		return []string{"Its update would stay paused."}
	case held.Started > 0:
		return nil
	case svc.UpdateStatus == nil:
		return []string{"Its update would wait until it has replicas."}
	}

	if wait := depends.FindWait(after, svc); len(wait.For) > 0 {
		notes = append(notes, "waits for "+strings.Join(wait.For, ", "))
	}
	for _, step := range steps {
		notes = append(notes, fmt.Sprintf("pre_start %s runs first", step))
	}

	next := homes.NextTask(svc, 1)
	if names := homes.Contested(after, svc, next, next); len(names) > 0 && len(steps) > 0 && !svc.StartsAfterHooks() {
		notes = append(notes, "the task with "+homes.NameVolumes(names)+" stops meanwhile; see 'shoal docs migrations'")
	}
	return notes
}

// describeCanaries returns which canaries an update would start or remove.
func describeCanaries(before, after *store.Snapshot, id string) []string {
	old, existed := store.Get[*cluster.Service](before, id)
	svc, exists := store.Get[*cluster.Service](after, id)
	switch {
	case !existed || !exists:
		return nil
	case old.InCanaryPhase() && svc.Canary == nil:
		return []string{"Its canaries would be removed."}
	case svc.InCanaryPhase():
		return []string{"Its canaries would go on, and other new tasks get the previous version."}
	case !svc.AwaitsPromotion():
		return nil
	}

	settings, _ := cluster.CanariesOf(&svc.Spec) // validated with the spec
	canaries := "1 canary runs"
	if settings.Tasks > 1 {
		canaries = fmt.Sprintf("%d canaries run", settings.Tasks)
	}

	until := "until 'shoal service promote'"
	if settings.PromoteAfter > 0 {
		until = "for " + timespec.Format(settings.PromoteAfter)
	}
	return []string{fmt.Sprintf("%s first, %s", canaries, until)}
}
