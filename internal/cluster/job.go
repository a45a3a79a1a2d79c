package cluster

import (
	"iter"

	"github.com/moby/moby/api/types/swarm"
)

// IsJob reports whether a spec is that of a replicated or a global job.
func IsJob(spec *swarm.ServiceSpec) bool {
	return spec.Mode.ReplicatedJob != nil || spec.Mode.GlobalJob != nil
}

// JobProgress counts the slots of a job's current run that are complete, have failed for good or are active, and the
// total expected. tasks may include the service's other runs. The run is over when no slot is active or yet to start.
func JobProgress(svc *Service, tasks iter.Seq[*Task]) (done, failed, active, total int) {
	type slot struct {
		done   bool
		active bool
	}
	slots := map[string]slot{}
	for t := range tasks {
		if t.DesiredState == swarm.TaskStateRemove {
			continue
		}

		inCurrentRun := t.JobIteration != nil && t.JobIteration.Index == svc.JobStatus.JobIteration.Index
		if !inCurrentRun {
			continue
		}

		s := slots[t.SlotClaim()]
		s.done = s.done || t.Status.State == swarm.TaskStateComplete
		s.active = s.active || t.WantsToRun() && t.Status.State != swarm.TaskStateComplete
		slots[t.SlotClaim()] = s
	}

	for _, s := range slots {
		switch {
		case s.done:
			done++
		case s.active:
			active++
		default:
			failed++
		}
	}

	total = len(slots)
	if j := svc.Spec.Mode.ReplicatedJob; j != nil {
		_, completions := JobCounts(j)
		total = int(completions)
	}

	return done, failed, active, total
}

// JobCounts returns a job's MaxConcurrent and TotalCompletions, with Docker's defaults.
func JobCounts(j *swarm.ReplicatedJob) (concurrent, total uint64) {
	concurrent = 1
	if j.MaxConcurrent != nil {
		concurrent = *j.MaxConcurrent
	}

	total = concurrent
	if j.TotalCompletions != nil {
		total = *j.TotalCompletions
	}

	return concurrent, total
}
