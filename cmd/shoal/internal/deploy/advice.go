package deploy

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

const adviceToFix = "Fix the cause, and deploy again."

// advise returns the last lines of a deploy that did not go live: what serves now, and what the user can do. stuck holds
// the services that never got their new tasks. stack is zero if it could not be read.
func (r *rollout) advise(stack shoalapi.Stack, stuck []serviceView) string {
	lines := append(describeUndo(r.stack, r.outcome), r.describeWayBack(stack)...)
	unstarted, old := r.groupByVersion(stack, stuck)
	lines = appendSentence(lines, unstarted, "has", "have", "not started")
	for _, version := range slices.Sorted(maps.Keys(old)) {
		lines = appendSentence(lines, old[version], "still runs", "still run", version)
	}

	// A service that runs an earlier revision need not serve it, for example if its database has stayed behind.
	var down, overdue []string
	for _, s := range stack.Services {
		if s.IsDown && stack.RollbackTarget > 0 && !slices.Contains(unstarted, s.Name) {
			down = append(down, s.Name)
		}
		if slices.ContainsFunc(s.Findings, func(f cluster.Finding) bool { return f.IsOverdue && !f.IsOutdated }) {
			overdue = append(overdue, s.Name)
		}
	}
	lines = appendSentence(lines, down, "is", "are", "down")
	if r.outcome.WentBack && r.findService(r.outcome.Service).isStopped() {
		lines = appendSentence(lines, []string{r.outcome.Service}, "is", "are", "stopped, as it was before")
	}
	lines = appendSentence(lines, overdue, "has", "have",
		"a new task that is not ready. It is left running, because it may be migrating data")

	if !r.outcome.State.HasEnded() {
		lines = append(lines, fmt.Sprintf("The swarm goes on with revision %d.", r.submitted.Number))
	}

	isLeftToUser := len(r.outcome.Stayed) > 0 || len(overdue) > 0
	onlyNewAreStuck := len(old) == 0 && len(unstarted) > 0
	switch {
	case stack.RollbackTarget > 0 && isLeftToUser:
		lines = append(lines, describeChoice(r.stack, stack.RollbackTarget))
	case stack.RollbackTarget == 0, r.outcome.WentBack, onlyNewAreStuck:
		lines = append(lines, adviceToFix)
	default:
		lines = append(lines, "Deploy again, or: shoal stack rollback "+r.stack)
	}
	return strings.Join(lines, "\n")
}

// groupByVersion returns the services that have never started, and those that run an earlier version, by that version.
// It looks at the stuck services, and at the one that has failed.
func (r *rollout) groupByVersion(stack shoalapi.Stack, stuck []serviceView) ([]string, map[string][]string) {
	const unknownVersion = "the earlier version"

	current := map[string]shoalapi.StackService{}
	for _, s := range stack.Services {
		current[s.Name] = s
	}

	var unstarted []string
	old := map[string][]string{}
	for _, s := range r.services {
		isStuck := slices.ContainsFunc(stuck, func(other serviceView) bool { return other.Name == s.Name })
		hasFailed := s.Name == r.outcome.Service
		if !hasFailed && (!isStuck || r.outcome.WentBack) {
			continue
		}

		version, revision := "", current[s.Name].Revision
		switch {
		case s.ID == "", s.Steps.Held && s.api.PreviousSpec == nil:
			unstarted = append(unstarted, s.Name)
		case current[s.Name].IsDown, s.isStopped():
		case revision > 0 && revision != r.outcome.Number:
			version = fmt.Sprint("revision ", revision)
		case revision == 0 && (isStuck || r.outcome.WentBack):
			version = unknownVersion
		case hasFailed && s.hasOldTasks():
			version = "tasks of " + unknownVersion
		}

		if version != "" {
			old[version] = append(old[version], s.Name)
		}
	}
	return unstarted, old
}

// describeUndo returns sentences on what the swarm has undone of a failed revision, and on what it could not.
func describeUndo(stack string, o cluster.Outcome) (lines []string) {
	switch {
	case o.WentBack && len(o.Stayed) > 0:
		lines = append(lines, fmt.Sprintf("Revision %d could not be rolled back completely.", o.Number))
	case o.WentBack:
		lines = append(lines, fmt.Sprintf("Revision %d was rolled back.", o.Number))
	}

	lines = appendSentence(lines, o.Stayed, "stays", "stay",
		fmt.Sprintf("at revision %d, because the older program may not read data that the new one has written", o.Number))
	if len(o.ChangedFiles) > 0 {
		lines = append(lines, progress.Wrap("The new one has changed "+text.List(o.ChangedFiles)+".", ""))
	}
	if len(o.Stayed) > 0 {
		sentence := "If both versions can use these files, as with uploads and logs, the label " +
			cluster.LabelOverlap + "=true lets a failed deploy go back."
		lines = append(lines, progress.Wrap(sentence, ""))
	}

	if len(o.SetAside) > 0 {
		sentence := "No visitor had reached the new version, so what it wrote to its volumes was taken back too. " +
			"The replaced data is in " + text.List(o.SetAside) + ". If the new version had opened a connection, " +
			"that data may hold finished work, such as jobs from a queue, and stays until you remove it. " +
			"Only the data of a version without any connection is deleted, after a day or when this happens again."
		lines = append(lines, progress.Wrap(sentence, ""))
	}
	if len(o.Migrated) > 0 {
		sentence := "The data stays migrated: no rollback undoes the migration of " + text.List(o.Migrated) + "."
		lines = append(lines, progress.Wrap(sentence, ""))
	}

	if len(o.KeptRestrictions) > 0 {
		sentence := "An automatic rollback never widens access, so this stays in force: the " +
			text.List(o.KeptRestrictions) + "."
		undo := "To undo that too: shoal stack rollback " + stack + " --allow restrictions"
		lines = append(lines, progress.Wrap(sentence, ""), undo)
	}
	return lines
}

// describeChoice returns both commands for a failed revision that the swarm has left to the user.
func describeChoice(stack string, target int) string {
	return fmt.Sprintf("To return to revision %d anyway: shoal stack rollback %s\n"+
		"Or fix the cause, and run: shoal deploy", target, stack)
}

// appendSentence adds a sentence with the names as its subject, unless there are none.
func appendSentence(lines, names []string, singular, plural, rest string) []string {
	if len(names) == 0 {
		return lines
	}
	return append(lines, progress.Wrap(subjectWithVerb(names, singular, plural)+" "+rest+".", ""))
}

func subjectWithVerb(names []string, singular, plural string) string {
	if len(names) == 1 {
		return names[0] + " " + singular
	}
	return text.List(names) + " " + plural
}
