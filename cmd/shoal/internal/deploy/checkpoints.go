package deploy

import (
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// suggestCheckpoints ends the plan of a migration that nothing could undo.
func (d *Deployment) suggestCheckpoints(planned shoalapi.Submitted) {
	if len(planned.Unprotected) == 0 {
		return
	}

	line := fmt.Sprintf("To be able to undo a migration, label %s with %s=24h.",
		text.ListSome(planned.Unprotected, 3), cluster.LabelCheckpoint)
	d.progress.Printf("%s", progress.Wrap(line, "  "))
}

// hasStage reports whether one of the named stages is in that state.
func (r *rollout) hasStage(state string, names ...cluster.Stage) bool {
	return slices.ContainsFunc(r.stages, func(s shoalapi.Stage) bool {
		return s.State == state && slices.Contains(names, s.Name)
	})
}

// grantTimeForData keeps the default timeout from running while nodes copy data. The swarm limits that itself.
func (r *rollout) grantTimeForData() {
	if !r.isTimeoutGiven && r.hasStage("running", cluster.StageCheckpoint, cluster.StageFetch) {
		r.deadline.restart()
	}
}

// hasFailedOnData reports whether the revision has failed in its checkpoint, or before a restore started the services.
func (r *rollout) hasFailedOnData() bool {
	return r.hasStage("failed", cluster.StageCheckpoint, cluster.StageFetch, cluster.StageStop, cluster.StageSwap)
}

// showCheckpoint prints once what has become of the revision's checkpoint.
func (r *rollout) showCheckpoint() {
	isOver := r.hasStage("done", cluster.StageCheckpoint) || r.outcome.State == cluster.RevisionLive
	if len(r.submitted.Checkpointed) == 0 || r.hasShownCheckpoint || !isOver {
		return
	}
	r.hasShownCheckpoint = true

	line := r.describeCheckpoint()
	if line == "" {
		warning := fmt.Sprintf("WARNING: revision %d goes on without a checkpoint", r.submitted.Number)
		if n := len(r.outcome.Warnings); n > 0 && r.lastLive > 0 { // the swarm has added the cause
			warning += ": " + daemon.Printable(r.outcome.Warnings[n-1])
		}
		fmt.Fprintln(r.cli.Err(), progress.Wrap(warning, "  "))
	} else if r.board != nil {
		r.board.printer.Printf("%s", progress.Wrap(line, "  "))
	}
}

// describeCheckpoint returns a line on the checkpoint that can undo the revision, or "" if there is none.
func (r *rollout) describeCheckpoint() string {
	if len(r.checkpoints) == 0 {
		return ""
	}

	newest, volumes := r.checkpoints[len(r.checkpoints)-1], text.ListSome(r.submitted.Checkpointed, 3)
	switch {
	case newest.Before != r.submitted.Number && newest.Revision != r.lastLive:
		return ""
	case newest.At.Equal(r.earlierCheckpoint):
		return fmt.Sprintf("Checkpoint of %s: keeping the one from before revision %d", volumes, newest.Before)
	case newest.HasMigration:
		return fmt.Sprintf("Checkpoint of %s before the migration: %s", volumes, progress.Seconds(newest.Took))
	}
	return fmt.Sprintf("Checkpoint of %s before the new image: %s", volumes, progress.Seconds(newest.Took))
}

// findNewestCheckpoint returns the time of a stack's newest checkpoint, or zero.
func findNewestCheckpoint(stack shoalapi.Stack) time.Time {
	if n := len(stack.Checkpoints); n > 0 {
		return stack.Checkpoints[n-1].At
	}
	return time.Time{}
}

// describeWayBack returns the command that undoes what a failed revision has done to the data, if there is one.
func describeWayBack(name string, o cluster.Outcome, stack shoalapi.Stack) []string {
	hasChangedData := len(o.Migrated) > 0 || len(o.Stayed) > 0
	n := len(stack.Checkpoints)
	if !hasChangedData || n == 0 || stack.Checkpoints[n-1].Revision != stack.RollbackTarget {
		return nil
	}
	return []string{"To take the data back too: shoal stack rollback --with-data " + name}
}
