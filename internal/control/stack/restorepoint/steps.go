package restorepoint

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// findOutcome returns the outcome of a revision. One that has left the history counts as failed, with unknown effects.
func (h *History) findOutcome(number int) cluster.Outcome {
	if i := slices.IndexFunc(h.outcomes, func(o cluster.Outcome) bool { return o.Number == number }); i >= 0 {
		return h.outcomes[i]
	}
	return cluster.Outcome{Number: number}
}

// FindRestore returns what a revision has restored, or false if it is no restore.
func FindRestore(o cluster.Outcome) (cluster.RestoreOutcome, bool) {
	if o.Restore.Before != 0 {
		return o.Restore, true
	}

	// Version 0.6.0 names only the revision that came back.
	for _, format := range []string{originOfLocalPoint, originOfBackups, originOfUndo} {
		var number int
		if _, err := fmt.Sscanf(o.Origin, format, &number); err == nil {
			return cluster.RestoreOutcome{Before: number + 1, IsDone: o.WasLive}, true
		}
	}
	return cluster.RestoreOutcome{}, false
}

// describeRollback returns the origin of a revision that is a rollback or a restore, or else "".
func describeRollback(o cluster.Outcome) string {
	if _, isRestore := FindRestore(o); isRestore || strings.HasPrefix(o.Origin, "rollback to ") {
		return o.Origin
	}
	return ""
}

// listLineage returns the revisions that the data had been through just before a revision, the newest first. A restore
// is not among them: it stands for the lineage of the data that it has put back.
func (h *History) listLineage(before int) (lineage []cluster.Outcome) {
	var numbers []int
	for _, o := range h.outcomes {
		numbers = append(numbers, o.Number)
	}
	for _, c := range h.checkpoints {
		numbers = append(numbers, c.Before)
	}
	slices.Sort(numbers)

	for _, number := range slices.Backward(slices.Compact(numbers)) {
		o := h.findOutcome(number)
		switch restored, isRestore := FindRestore(o); {
		case number >= before:
		case h.isBeingRestored(number): // a client that has lost its connection must find the same step again
		case restored.IsDone:
			before = restored.Before
		case isRestore && !o.WasLive: // it has replaced nothing, or has to be repeated
		default:
			lineage = append(lineage, o)
		}
	}
	return lineage
}

// listPresentLineage returns the revisions that today's data has been through, the newest first.
func (h *History) listPresentLineage() []cluster.Outcome { return h.listLineage(math.MaxInt) }

// isBeingRestored reports whether a revision is a restore that is under way.
func (h *History) isBeingRestored(revision int) bool {
	return h.stack.ActiveRestore() != nil && h.stack.Latest().Number == revision
}

// hasGoneBack reports whether a restore has replaced the data since the last revision of its lineage.
func (h *History) hasGoneBack() bool {
	lineage := h.listPresentLineage()
	return slices.ContainsFunc(h.outcomes, func(o cluster.Outcome) bool {
		restored, _ := FindRestore(o)
		return restored.IsDone && !h.isBeingRestored(o.Number) && (len(lineage) == 0 || o.Number > lineage[0].Number)
	})
}

// findStepBack returns the checkpoint that is one step back. A step is a revision that went live, or all the revisions
// that have failed since the last such one. It never takes an older checkpoint in place of one that is missing.
func (h *History) findStepBack() (*stackCheckpoint, error) {
	lineage, hasGoneBack := h.listPresentLineage(), h.hasGoneBack()
	if len(lineage) == 0 {
		return nil, fmt.Errorf("stack %s has no checkpoint from before the data that it has now", h.stack.ID)
	}

	// A live revision can be deployed again, as after a hotfix, and can fail then.
	if o := lineage[0]; o.WasLive && o.State == cluster.RevisionFailed && !o.LeftDataAlone && !hasGoneBack {
		if c := h.checkpoints.findBeforeDeploy(o.Number); c != nil && c.Revision == o.Number {
			return c, nil
		}
	}

	var failed []int
	var target cluster.Outcome
	for _, o := range lineage {
		if o.WasLive {
			// On the way further back, failures without a trace are nothing to undo.
			if target.Number == 0 && (len(failed) == 0 || hasGoneBack) {
				target = o
			}
			break
		}

		failed = append(failed, o.Number)
		if !o.LeftDataAlone {
			target = o
		}
	}

	if target.Number == 0 {
		return nil, fmt.Errorf("%s of stack %s failed, but left the volumes alone.\n"+
			"There is no data that a checkpoint could take back",
			listRevisions(failed), h.stack.ID)
	}
	if c := h.checkpoints.findBeforeFirstAttempt(target.Number); c != nil {
		return c, nil
	}
	return nil, h.explainMissingCheckpoint(target)
}

// describeUndoneRevisions returns the plan's notes on the revisions that a restore undoes, and those that it redoes.
func (h *History) describeUndoneRevisions(p *Point) (notes []string) {
	subtract := func(from, others []cluster.Outcome) (numbers []int) {
		for _, o := range from {
			if !slices.ContainsFunc(others, func(other cluster.Outcome) bool { return other.Number == o.Number }) {
				numbers = append(numbers, o.Number)
			}
		}
		return numbers
	}

	present, restored := h.listPresentLineage(), h.listLineage(p.Before)
	if undone := subtract(present, restored); len(undone) > 0 {
		notes = append(notes, "This undoes "+listRevisions(undone)+".")
	}
	if redone := subtract(restored, present); len(redone) > 0 {
		notes = append(notes, "This brings back "+listRevisions(redone)+".")
	}
	return notes
}

// listRevisions returns a phrase such as "revisions 3 and 4".
func listRevisions(numbers []int) string {
	var words []string
	for _, number := range slices.Sorted(slices.Values(numbers)) {
		words = append(words, strconv.Itoa(number))
	}
	return text.Plural(len(words), "revision") + " " + text.List(words)
}
