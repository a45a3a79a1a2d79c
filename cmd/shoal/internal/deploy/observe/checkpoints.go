package observe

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

// hasStage reports whether one of the named stages is in that state.
func (r Snapshot) hasStage(state string, names ...cluster.Stage) bool {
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
func (r Snapshot) hasFailedOnData() bool {
	return r.hasStage("failed", cluster.StageCheckpoint, cluster.StageFetch, cluster.StageStop, cluster.StageSwap)
}

// showCheckpoint prints once what has become of the revision's checkpoint.
func (r *rollout) showCheckpoint() {
	isOver := r.hasStage("done", cluster.StageCheckpoint) || r.outcome.State == cluster.RevisionLive
	if len(r.submitted.Checkpointed) == 0 || r.hasShownCheckpoint || !isOver {
		return
	}
	r.hasShownCheckpoint = true

	line, why := r.describeCheckpoint(), daemon.Printable(r.outcome.NoCheckpoint)
	if line != "" && r.table != nil {
		r.table.printer.Printf("%s", progress.Wrap(line, "  "))
	}

	// The swarm warns only of a checkpoint that a label has asked for.
	var notice string
	switch isDefault := why != "" && !slices.Contains(r.outcome.Warnings, r.outcome.NoCheckpoint); {
	case isDefault && r.lastLive == 0: // the plan had the stage, but a label would not have helped
		notice = fmt.Sprintf("The deploy goes on, although %s.", why)
	case isDefault:
		notice = fmt.Sprintf("The deploy goes on, although %s. The label %s=24h requires a checkpoint before new code.",
			why, cluster.LabelCheckpoint)
	case line == "":
		notice = fmt.Sprintf("WARNING: revision %d goes on without a checkpoint", r.submitted.Number)
		if n := len(r.outcome.Warnings); n > 0 && r.lastLive > 0 { // the swarm has added the cause
			notice += ": " + daemon.Printable(r.outcome.Warnings[n-1])
		}
	}
	if notice != "" {
		fmt.Fprintln(r.cli.Err(), progress.Wrap(notice, "  "))
	}
}

// describeCheckpoint returns a line on the checkpoint that can undo the revision, or "" if there is none.
func (r Snapshot) describeCheckpoint() string {
	if len(r.checkpoints) == 0 {
		return ""
	}

	newest := r.checkpoints[len(r.checkpoints)-1]
	var names []string
	for _, v := range newest.Volumes {
		names = append(names, v.Name)
	}
	volumes := text.ListSome(slices.Compact(names), 3)

	switch {
	case newest.Before != r.submitted.Number && newest.Revision != r.lastLive, newest.At.Equal(r.earlierCheckpoint):
		return ""
	case newest.HasMigration:
		return fmt.Sprintf("Checkpoint of %s before the migration: %s", volumes, progress.Seconds(newest.Took))
	}
	return fmt.Sprintf("Checkpoint of %s before the new version: %s", volumes, progress.Seconds(newest.Took))
}

// findNewestCheckpoint returns the time of a stack's newest checkpoint, or zero.
func findNewestCheckpoint(stack shoalapi.Stack) time.Time {
	if n := len(stack.Checkpoints); n > 0 {
		return stack.Checkpoints[n-1].At
	}
	return time.Time{}
}
