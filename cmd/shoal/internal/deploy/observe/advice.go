package observe

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/advice"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
)

const adviceToFix = "Fix the cause, and deploy again."

// advise returns the last lines of a deploy that did not go live: what serves now, and what the user can do. stuck holds
// the services that never got their new tasks. stack is zero if it could not be read.
func (r Snapshot) advise(stack shoalapi.Stack, stuck []serviceView) string {
	lines := describeUndo(r.outcome)
	unstarted, old, returned := r.groupByVersion(stack, stuck)
	lines = appendSentence(lines, unstarted, "has", "have", "not started")
	for _, revision := range slices.Sorted(maps.Keys(returned)) {
		lines = appendSentence(lines, returned[revision], "runs", "run", fmt.Sprintf("revision %d again", revision))
	}
	for _, version := range slices.Sorted(maps.Keys(old)) {
		lines = appendSentence(lines, old[version], "still runs", "still run", version)
	}

	// A service that runs an earlier revision need not serve it, for example if its database has stayed behind.
	var down, overdue []string
	for _, s := range stack.Services {
		if s.IsDown && stack.RollbackTarget > 0 && !slices.Contains(unstarted, s.Name) {
			down = append(down, s.Name)
		}
		isKeptRunning := func(f cluster.Finding) bool {
			return f.IsOverdue && !f.IsOutdated && f.Kind != cluster.FindingRoute
		}
		if slices.ContainsFunc(s.Findings, isKeptRunning) {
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

	isBroken := func(name string) bool { return name == r.outcome.Service || slices.Contains(down, name) }
	f := failure{
		name:          r.stack,
		stack:         stack,
		outcome:       r.outcome,
		down:          down,
		mayTryOldCode: slices.ContainsFunc(r.outcome.Stayed, isBroken) || len(overdue) > 0,
	}

	advised := f.chooseRecovery()
	onlyNewAreStuck := len(old)+len(returned) == 0 && len(unstarted) > 0
	if advised.purpose == "" || (onlyNewAreStuck && advised.restore == nil && !f.mayTryOldCode) {
		return strings.Join(slices.Concat(lines, offerToOpen(r.stack, r.outcome), []string{adviceToFix}), "\n")
	}

	for _, choice := range f.listChoices(advised) {
		var refused []shoalapi.PlanFinding
		if r.listRefused != nil {
			refused = r.listRefused(choice, stack)
		}
		lines = append(lines, choice.offer(refused))
	}
	if advised.isOptional {
		lines = append(lines, adviceToFix)
	}
	return strings.Join(lines, "\n")
}

// groupByVersion returns the services that have never started, those that have kept an earlier version, and those that
// the rollback has started again, by revision. The first two are among the stuck services and those that have failed.
func (r Snapshot) groupByVersion(
	stack shoalapi.Stack,
	stuck []serviceView,
) (unstarted []string, old map[string][]string, returned map[int][]string) {
	const unknownVersion = "the earlier version"

	current := map[string]shoalapi.StackService{}
	for _, s := range stack.Services {
		current[s.Name] = s
	}

	isOwnFailure := func(f cluster.Finding) bool { return f.WasRolledBack && status.IsCause(f) }

	old, returned = map[string][]string{}, map[int][]string{}
	for _, s := range r.services {
		version, revision := "", current[s.Name].Revision
		hasGoneBack := r.outcome.WentBack && revision > 0 && revision < r.outcome.Number
		if hasGoneBack && !current[s.Name].IsDown && s.hasRunningTaskSince(r.began) {
			returned[revision] = append(returned[revision], s.Name)
			continue
		}

		isStuck := slices.ContainsFunc(stuck, func(other serviceView) bool { return other.Name == s.Name })
		hasFailedToo := r.outcome.WentBack && slices.ContainsFunc(s.Findings, isOwnFailure)
		hasFailed := s.Name == r.outcome.Service || hasFailedToo
		if !hasFailed && (!isStuck || r.outcome.WentBack) {
			continue
		}

		switch {
		case s.ID == "", s.Steps.Held && s.api.PreviousSpec == nil:
			unstarted = append(unstarted, s.Name)
		case current[s.Name].IsDown, hasNoReplicas(&s.api.Spec):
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
	return unstarted, old, returned
}

// describeUndo returns sentences on what the swarm has undone of a failed revision, and on what it could not.
func describeUndo(o cluster.Outcome) (lines []string) {
	switch {
	case o.WentBack && len(o.Stayed) > 0:
		lines = append(lines, fmt.Sprintf("Revision %d could not be rolled back completely.", o.Number))
	case o.WentBack && !o.WasLive: // after a failed deploy of an unchanged file, the stack still has that revision
		lines = append(lines, fmt.Sprintf("Revision %d was rolled back.", o.Number))
	}

	lines = append(lines, describeChangedData(o)...)
	if len(o.SetAside) > 0 {
		sentence := "The new version had no connection, so what it wrote to its volumes was taken back too. " +
			"The replaced data is in " + text.List(o.SetAside) + ". " +
			"It is deleted after a day, or when this happens again."
		lines = append(lines, progress.Wrap(sentence, ""))
	}
	if len(o.Migrated) > 0 {
		sentence := "The data stays migrated: no rollback undoes the migration of " + text.List(o.Migrated) + "."
		lines = append(lines, progress.Wrap(sentence, ""))
	}

	if len(o.KeptRestrictions) > 0 {
		sentence := "An automatic rollback never widens access, so this stays in force: the " +
			text.List(o.KeptRestrictions) + "."
		lines = append(lines, progress.Wrap(sentence, ""))
	}
	return lines
}

// offerToOpen returns the advice on how to undo the restrictions that an automatic rollback has kept, if there are any.
func offerToOpen(stack string, o cluster.Outcome) []string {
	if len(o.KeptRestrictions) == 0 {
		return nil
	}

	command := advice.Command{"stack", "rollback", stack, "--allow", shoalapi.AllowRestrictions}
	return []string{command.Offer("To undo those restrictions too")}
}

// offerLabel returns the advice on how the next failed deploy can go back in spite of changed files, if this one has
// stayed for them. It does not end the outage, so it is left to `status`.
func offerLabel(o cluster.Outcome) []string {
	if len(o.ChangedFiles) == 0 {
		return nil
	}

	return []string{progress.Wrap("If both versions can use the changed files, as with uploads and logs, the label "+
		cluster.LabelCompatible+"=true lets a failed deploy go back.", "")}
}

// describeChangedData returns sentences on the files that a failed revision has changed, and on what stays with them.
func describeChangedData(o cluster.Outcome) (lines []string) {
	why := "Shoal cannot tell whether the new program has changed its data"
	switch {
	case len(o.OtherWriters) > 0:
		why = "the older program may not read data that the new one may have written"
	case len(o.ChangedFiles) > 0:
		why = "the older program may not read data that the new one has written"
	}

	isWorking := func(name string) bool { return slices.Contains(o.Working, name) }
	held := slices.DeleteFunc(slices.Clone(o.Stayed), isWorking)
	lines = appendSentence(lines, held, "stays", "stay", fmt.Sprintf("at revision %d, because %s", o.Number, why))
	lines = appendSentence(lines, o.Working, "stays", "stay",
		fmt.Sprintf("at revision %d, because that version works, and the data may have moved on", o.Number))

	// A node does not see who has changed a file.
	if len(o.ChangedFiles) > 0 {
		lines = append(lines, progress.Wrap(text.List(o.ChangedFiles)+" changed while the new one ran.", ""))
	}
	if len(o.OtherWriters) > 0 {
		lines = append(lines, progress.Wrap("The writer may also be "+listOtherWriters(o)+".", ""))
	}

	switch files := text.List(o.LeftFiles); {
	case o.Number == 1: // there is no older version that could meet the files
	case o.HasOnlyAppended:
		// The list may also have a folder in which a file came and went, such as a PID file.
		sentence := files + " changed while the new version ran, but at most by appended text, which stays."
		lines = append(lines, progress.Wrap(sentence, ""))
	case len(o.LeftFiles) > 0:
		lines = append(lines, progress.Wrap(files+" changed while the new version ran, and those changes stay.", ""))
	}

	if len(o.HostFolders) > 0 {
		sentence := "Shoal cannot take " + text.List(o.HostFolders) + " back, because a host folder has no checkpoint."
		lines = append(lines, progress.Wrap(sentence, ""))
	}
	return lines
}

// listOtherWriters joins the other writers of a failed revision's files with "or".
func listOtherWriters(o cluster.Outcome) string {
	names := slices.Clone(o.OtherWriters)
	for i, name := range names {
		if slices.Contains(o.Stayed, name) {
			names[i] = "an older task of " + name
		}
	}
	return strings.Join(names, " or ")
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
