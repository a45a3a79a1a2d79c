// Package datasafety decides whether a service may return from a failed release, given what the release has done to its
// data. It is pure, and judges the reports of the nodes ([cluster.Writes]). The first row that fits applies. A start
// copy is a checkpoint of a service's volumes, taken between the stop of its old task and the start of its new one.
//
//	The failed tasks                              Shoal
//	changed nothing in their data                 takes the code back
//	changed something that nobody can have seen   takes code and data back, to the start copy
//	were never ready, and only appended text      takes the code back, and leaves the data
//	anything else, or Shoal does not know         leaves the service as it is
//
// Tasks with nothing but [cluster.NewSettings] are the exception to the last row: their code goes back too. The undo of
// a rollout, a service's failure action, the successors of renamed services and the plan of the next deploy all ask
// [Judge]. The advice after a failure rests on [Summarize]. See docs/internals/design/rollbacks.md.
package datasafety

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// Case is the rollback of one service, for [Judge] to decide.
type Case struct {
	// Stack is the record of the service's stack, or nil.
	Stack   *cluster.Stack
	Service *cluster.Service
	// To is the earlier spec. It is nil if the failed revision has created the service.
	To *swarm.ServiceSpec
	// CannotStart means that the service's template is known to be unable to execute its program.
	CannotStart bool
}

// Verdict is what the reports so far say about a [Case]. The zero value lets the code go back.
type Verdict struct {
	// KeepsNewProgram means that the service must stay as it is, unless more is learned.
	KeepsNewProgram bool
	// IsOpen means that a [cluster.WriteCheck] may still let the service go back, or take its data along.
	IsOpen bool
	// Unfinished holds the tasks whose last reports may still change the verdict.
	Unfinished []*cluster.Task
	// Files holds some of the changed files that keep the service from going back.
	Files []string

	// StartCopy has the volumes that are to get their start copy, once no task is unfinished. AwaitsCopy means that the
	// service needs that copy, and that its node has yet to report it.
	StartCopy  StartCopy
	AwaitsCopy bool
	// Obstacle explains why the data cannot go back, if the cause is on its node.
	Obstacle string
}

// Judge returns the verdict on a service whose replicas have, or have had, another program than c.To.
func Judge(snap *store.Snapshot, c Case) Verdict {
	verdict := c.judgeOwnTasks(snap)
	verdict.KeepsNewProgram = verdict.KeepsNewProgram || c.sharesChangedData(snap, cluster.HoldsData)
	return verdict
}

// ReadsChangedData reports whether the service's earlier code would read files that another service has changed, which
// stays for that reason. That code could damage nothing, but may fail, so a reader that works should stay too.
func ReadsChangedData(snap *store.Snapshot, c Case) bool {
	return c.sharesChangedData(snap, func(m mount.Mount) bool { return m.ReadOnly })
}

// sharesChangedData reports whether the service's earlier code would find files in one of the matching mounts that
// another service has changed, which stays for that reason. An example is a worker that has migrated the database file
// of its web service.
func (c Case) sharesChangedData(snap *store.Snapshot, matches func(mount.Mount) bool) bool {
	if c.To == nil || c.Stack == nil || c.Stack.Rollout == nil || cluster.HasCompatibleData(c.inForce()) {
		return false
	}

	shared := listSources(c.To, matches)
	if len(shared) == 0 || compareProgram(c.Stack, c.Service.ID, c.To, &c.inForce().TaskTemplate) != cluster.NewCode {
		return false
	}

	for _, change := range c.Stack.Rollout.Changes {
		s, exists := store.Get[*cluster.Service](snap, change.ID)
		if !exists || s.ID == c.Service.ID || change.Spec == nil || change.Progress == cluster.ChangeWaits {
			continue
		}

		other := Case{Stack: c.Stack, Service: s, To: change.Before}
		runs, _ := other.listRuns(snap)
		mayHaveChangedOurs := func(r run) bool { return r.isNewCode && mayHaveRewritten(r.Task, shared) }
		if slices.ContainsFunc(runs, mayHaveChangedOurs) && other.judgeOwnTasks(snap).KeepsNewProgram {
			return true
		}
	}
	return false
}

func (c Case) inForce() *swarm.ServiceSpec { return cmp.Or(c.Service.SpecInForce(), &c.Service.Spec) }

func (c Case) judgeOwnTasks(snap *store.Snapshot) Verdict {
	if cluster.HasCompatibleData(c.inForce()) || len(ListReturnedVolumes(snap, c.Stack, c.Service)) > 0 {
		return Verdict{}
	}

	runs, isWhole := c.listRuns(snap)
	var verdict Verdict
	hasChanges, hasUnsafeChanges := false, !isWhole
	for _, r := range runs {
		hasChanges = hasChanges || r.effect != noEffect
		switch {
		case !r.isNewCode:
		case r.effect == changedData:
			hasUnsafeChanges, verdict.Files = true, addFiles(verdict.Files, r.Task)
		case !r.isFinished:
			verdict.Unfinished = append(verdict.Unfinished, r.Task)
		}
	}

	verdict.KeepsNewProgram = hasUnsafeChanges || len(verdict.Unfinished) > 0
	verdict.IsOpen = !hasUnsafeChanges && len(verdict.Unfinished) > 0

	// A missing run may have come before the start copy.
	if !isWhole {
		return verdict
	}

	option := c.judgeStartCopy(snap, runs)
	verdict.Obstacle = option.obstacle
	if option.isPossible && (hasChanges || len(option.unfinished) > 0) {
		verdict.IsOpen, verdict.Unfinished = true, slices.Concat(verdict.Unfinished, option.unfinished)
	}
	if option.isPossible && hasChanges {
		verdict.StartCopy, verdict.AwaitsCopy = option.changed, option.awaitsCopy
	}
	return verdict
}

// MayUpgradeData reports whether a task of the spec after runs other code than before on files that the code of before
// may then be unable to read. before may be nil, and so may the stack.
func MayUpgradeData(stack *cluster.Stack, serviceID string, before, after *swarm.ServiceSpec) bool {
	return !cluster.HasCompatibleData(after) && cluster.WritesData(&after.TaskTemplate) &&
		compareProgram(stack, serviceID, before, &after.TaskTemplate) == cluster.NewCode
}

// ListOtherData returns the volumes and host folders to which the spec after writes, and that before lacks. before may
// be nil.
func ListOtherData(before, after *swarm.ServiceSpec) []string {
	return slices.DeleteFunc(listSources(after, cluster.HoldsData), func(source string) bool {
		return before != nil && slices.Contains(listSources(before, cluster.HoldsData), source)
	})
}

// NeedsEvidence reports whether a task runs a changed program or a migration in a revision that has not gone live.
// Its node must then report its writes and connections. stack may be nil.
func NeedsEvidence(stack *cluster.Stack, s *cluster.Service, t *cluster.Task) bool {
	if stack == nil || stack.Rollout == nil || !cluster.IsComposeMode(s.Spec.Labels) {
		return false
	}

	return slices.ContainsFunc(stack.Rollout.Changes, func(c *cluster.ServiceChange) bool {
		hasBegun := c.Progress != cluster.ChangeWaits || c.Before != nil
		return c.ID == s.ID && hasBegun && isOfChange(stack, c, t)
	})
}

// isOfChange reports whether a task runs a program or a migration that a change has brought.
func isOfChange(stack *cluster.Stack, c *cluster.ServiceChange, t *cluster.Task) bool {
	isMigration := t.IsHook() || (c.IsAwaited && !t.IsSide())
	return isMigration || (!t.IsSide() && compareProgram(stack, c.ID, c.Before, &t.Spec) != cluster.SameProgram)
}

// compareProgram is [cluster.CompareProgram] for a service that may not have existed before.
func compareProgram(
	stack *cluster.Stack,
	id string,
	before *swarm.ServiceSpec,
	after *swarm.TaskSpec,
) cluster.ProgramChange {
	if before == nil {
		return cluster.NewCode
	}
	return stack.CompareProgramOf(id, &before.TaskTemplate, after)
}

// addFiles adds the files that a task has changed, as long as there is room.
func addFiles(files []string, t *cluster.Task) []string {
	if t.Writes() == nil {
		return files
	}

	for _, file := range t.Writes().Files {
		if len(files) < cluster.MaxChangedFiles && !slices.Contains(files, file) {
			files = append(files, file)
		}
	}
	return files
}

// MayNotReadData reports whether the code of an earlier spec may be unable to read what a service has written since.
func MayNotReadData(snap *store.Snapshot, s *cluster.Service, earlier *swarm.ServiceSpec) bool {
	revert := Case{Stack: snap.StackOf(s), Service: s, To: earlier}
	hasOtherCode := s.SpecInForce() != nil && MayUpgradeData(revert.Stack, s.ID, earlier, s.SpecInForce())
	return hasOtherCode && Judge(snap, revert).KeepsNewProgram
}
