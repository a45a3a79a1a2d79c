package observe

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/advice"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// failure holds the facts from which a deploy and `status` choose the same advice for a failed revision.
type failure struct {
	name    string
	stack   shoalapi.Stack
	outcome cluster.Outcome
	// down names the services that should serve and do not.
	down []string
	// mayTryOldCode means that the site has nothing to lose if the old program fails on changed data.
	mayTryOldCode bool
}

// recovery is the rollback that a failure advises. It is zero if only a fix helps.
type recovery struct {
	purpose string
	stack   string
	// restore is set if the data goes back too.
	restore *shoalapi.StackRestore
	// isOptional means that a fix may be better than the rollback, which only the user can tell.
	isOptional bool
}

// chooseRecovery returns the one rollback that fits what the swarm has found out about the data.
func (f failure) chooseRecovery() recovery {
	const withData = "To take the code and the data back"

	o, target := f.outcome, f.stack.RollbackTarget
	restore, reason := f.findRestore(), describeReasonForData(o)
	hasStayed, hasReachedData := len(o.Stayed) > 0, restore != nil && reason != ""
	onlyWorkingStay := hasStayed && len(o.Stayed) == len(o.Working)

	advised := recovery{stack: f.name}
	switch {
	case o.State == cluster.RevisionFailed && o.Restore.IsDone: // a plain rollback would start other code on that data
		advised.purpose, advised.restore = "To undo this restore", &shoalapi.StackRestore{Undo: true}
	case onlyWorkingStay && len(f.down) == 0: // what works may have upgraded its files, and has got new writes
		return recovery{}
	case onlyWorkingStay && target > 0 && (len(o.Migrated) == 0 || restore == nil):
		advised.purpose = fmt.Sprintf("To return to revision %d anyway", target)
	case len(o.Working) > 0 && restore != nil && len(o.HostFolders) == 0:
		advised.purpose = withData + ", without the writes since the deploy"
		advised.restore, advised.isOptional = restore, true
	case hasStayed && restore != nil && len(o.HostFolders) == 0:
		advised.purpose, advised.restore = withData, restore
	case !hasStayed && hasReachedData && o.WentBack:
		advised.purpose, advised.restore, advised.isOptional = reason, restore, len(f.down) == 0
	case !hasStayed && hasReachedData && len(f.down) > 0:
		advised.purpose, advised.restore = withData, restore
	case target > 0 && f.mayTryOldCode:
		advised.purpose = fmt.Sprintf("To return to revision %d anyway", target)
	case target > 0 && !o.WentBack && !hasStayed:
		advised.purpose = fmt.Sprintf("To return to revision %d", target)
	default:
		return recovery{}
	}
	return advised
}

// listChoices returns the advised rollback. If that takes the data back for files that another service may have
// written, the rollback of the code alone comes first: only the user can tell, and the restore would set sound writes
// aside.
func (f failure) listChoices(advised recovery) []recovery {
	restoresData := advised.restore != nil && !advised.restore.Undo
	if len(f.outcome.OtherWriters) == 0 || !restoresData || f.stack.RollbackTarget == 0 {
		return []recovery{advised}
	}

	const purpose = "If the new version has not changed the data, take only the code back"
	codeAlone := recovery{purpose: purpose, stack: f.name}
	return []recovery{codeAlone, advised}
}

// describeReasonForData returns why to take the data back after a failed revision whose services have not stayed.
// Without evidence that the revision has reached the data, it returns "": the command would discard sound writes.
func describeReasonForData(o cluster.Outcome) string {
	switch {
	case len(o.Migrated) > 0:
		return "To take the data back too"
	case len(o.Connected) > 0:
		evidence := subjectWithVerb(o.Connected, "has", "have") + " had a connection, and may have changed a database."
		return progress.Wrap(evidence, "") + "\nIf the data is damaged, take it back too"
	case len(o.LeftFiles) > 0 && !o.LeftDataAlone: // otherwise the files are in a host folder
		return "If the old version cannot use that data, take it back too"
	}
	return ""
}

// findRestore returns the request that undoes what the failed revision has done to the data, or nil. It names its
// target, so that it means the same after further deploys.
func (f failure) findRestore() *shoalapi.StackRestore {
	stack := f.stack
	if len(stack.Checkpoints) == 0 {
		return nil
	}

	target, isKnown := stack.Checkpoints[len(stack.Checkpoints)-1], false
	for _, c := range stack.Checkpoints {
		if c.IsChosen {
			target, isKnown = c, !wasLiveSince(stack, c.Revision)
		}
	}

	// An earlier failure may lack its checkpoint. If it went back, the site has served the data of this one.
	if !isKnown && target.Before == f.outcome.Number && hasServedUntil(stack, target) {
		return &shoalapi.StackRestore{Before: target.Before}
	}
	if !isKnown {
		return nil
	}

	flag, value, _ := strings.Cut(cmp.Or(target.Option, fmt.Sprint("--to ", target.Revision)), " ")
	number, err := strconv.Atoi(value)
	switch {
	case err != nil:
		return &shoalapi.StackRestore{Name: value}
	case flag == "--before":
		return &shoalapi.StackRestore{Before: number}
	}
	return &shoalapi.StackRestore{To: number}
}

// hasServedUntil reports whether all revisions between a checkpoint's own and its deploy were rolled back completely.
func hasServedUntil(stack shoalapi.Stack, c shoalapi.StackCheckpoint) bool {
	return !slices.ContainsFunc(stack.Revisions, func(r shoalapi.StackRevision) bool {
		isUndone := r.WentBack && len(r.Stayed) == 0
		return r.Number > c.Revision && r.Number < c.Before && !isUndone
	})
}

// wasLiveSince reports whether a later revision than the given one has been live.
func wasLiveSince(stack shoalapi.Stack, revision int) bool {
	return slices.ContainsFunc(stack.Revisions, func(r shoalapi.StackRevision) bool {
		return r.WasLive && r.Number > revision
	})
}

// offer returns the lines that advise the rollback. Its command allows the losses that protection would refuse.
func (w recovery) offer(refused []shoalapi.PlanFinding) string {
	command := advice.Command{"stack", "rollback"}
	switch r := w.restore; {
	case r == nil:
	case r.Undo:
		command = append(command, "--with-data", "--undo")
	case r.Before > 0:
		command = append(command, "--with-data", "--before", strconv.Itoa(r.Before))
	default:
		command = append(command, "--with-data", "--to", cmp.Or(r.Name, strconv.Itoa(r.To)))
	}

	if len(refused) == 0 {
		return append(command, w.stack).Offer(w.purpose)
	}

	var losses []string
	for _, loss := range refused {
		losses = append(losses, loss.Text)
	}
	note := progress.Wrap("The stack is protected. With --allow, you accept that "+text.ListSome(losses, 3)+".", "")

	kinds := strings.Join(shoalapi.ListAllowValues(refused, shoalapi.SeverityRefusal), ",")
	return note + "\n" + append(command, "--allow", kinds, w.stack).Offer(w.purpose)
}

// listRefused returns the losses of the rollback that the stack's protection refuses unless --allow names them. If it
// cannot ask the swarm it returns none, and the command's own refusal will name them.
func (w recovery) listRefused(ctx context.Context, cli *dryrun.Cli, stack shoalapi.Stack) []shoalapi.PlanFinding {
	if !stack.IsProtected {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reportTimeout)
	defer cancel()

	var losses []shoalapi.PlanFinding
	if w.restore != nil {
		request := *w.restore
		request.OnlyPlans = true

		var plan shoalapi.StackRestorePlan
		_ = daemon.SendJSON(ctx, cli, http.MethodPost, shoalapi.PathStackRestore.For(w.stack), request, &plan)
		losses = plan.Findings
	} else {
		var planned shoalapi.Submitted
		_, _, _ = cli.Preflight(ctx, func() error {
			request := shoalapi.Rollback{ListsLosses: true}
			return daemon.SendJSON(ctx, cli, http.MethodPost, shoalapi.PathStackRollback.For(w.stack), request, &planned)
		})
		losses = planned.Findings
	}

	// What an operator has stored, an admin must see and accept in the command itself.
	return slices.DeleteFunc(losses, func(l shoalapi.PlanFinding) bool {
		return l.Severity != shoalapi.SeverityRefusal || !slices.Contains(shoalapi.DestructiveKinds, l.Remedy.Allow)
	})
}
