package swarm

import (
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// This file says what each command does with the changes that people have made by hand. It is written from the rules
// for users, and must share no code with the product's: the user's own record tells which changes there are.

// changeKind is a row of the table of fates.
type changeKind int

const (
	stopped    changeKind = iota
	scaled                // to a count that no file has
	restricted            // a closed port, or a narrowed IP allowlist
	hotfixed              // an image, a variable or a limit
)

// handChange is a value that the user has given a field with another command than a deploy.
type handChange struct {
	kind  changeKind
	value string
	word  string // by which a plan names the field
}

// fate is what a command does with a change by hand.
type fate int

const (
	stays fate = iota
	isUndone
	staysIfSameCount    // in the live revision and in the command's
	staysUnlessVariable // sets that very field
)

// stackCommand is a column of the table of fates.
type stackCommand string

const (
	byDeploy            stackCommand = "a deploy"
	byGitPush           stackCommand = "a Git push"
	byImageUpdate       stackCommand = "an image update"
	byVariable          stackCommand = "a change of a variable"
	byRollback          stackCommand = "a rollback"
	byOpeningRollback   stackCommand = "a rollback with --allow restrictions"
	byAutomaticRollback stackCommand = "an automatic rollback"
	byRestore           stackCommand = "a restore"
)

// fates says what each command does with a service that is stopped, scaled, restricted and hotfixed.
var fates = map[stackCommand][4]fate{
	byDeploy:            {isUndone, isUndone, isUndone, isUndone},
	byGitPush:           {stays, isUndone, isUndone, isUndone},
	byImageUpdate:       {stays, stays, stays, stays},
	byVariable:          {stays, stays, stays, staysUnlessVariable},
	byRollback:          {stays, staysIfSameCount, stays, isUndone},
	byOpeningRollback:   {stays, staysIfSameCount, isUndone, isUndone},
	byAutomaticRollback: {stays, stays, stays, stays},
	byRestore:           {stays, isUndone, stays, isUndone},
}

// stackState is a stack at one moment.
type stackState struct {
	live stackFields
	// ofReplicas has the previous specs of the services whose templates wait for hooks or canaries.
	ofReplicas stackFields
	// latest is the newest revision, and lastLive the newest that has been live.
	latest, lastLive cluster.Outcome
	// latestSpecs and lastLiveSpecs are what those have recorded.
	latestSpecs, lastLiveSpecs stackFields
	isCalm                     bool
}

func (u *stackUser) readState() stackState {
	snap := u.world.snapshot()
	s := stackState{live: readLiveFields(snap), ofReplicas: readReplicaFields(snap), isCalm: findWork(snap) == ""}
	if stack, ok := store.Get[*cluster.Stack](snap, stackName); ok {
		for _, o := range stack.Outcomes {
			s.latest = o
			if o.WasLive {
				s.lastLive = o
			}
		}
	}

	s.latestSpecs, s.lastLiveSpecs = readRevisionFields(snap, s.latest), readRevisionFields(snap, s.lastLive)
	return s
}

// isLive reports whether the newest revision is live, so that nothing of a failed revision is left.
func (s stackState) isLive() bool { return s.isCalm && s.latest.State == cluster.RevisionLive }

// beginCommand returns the state to check a command against. It forgets the changes by hand that are gone, because not
// every command has a determined result: a deploy may pause halfway, or race with another.
func (u *stackUser) beginCommand() stackState {
	before := u.readState()
	maps.DeleteFunc(u.byHand, func(f field, c handChange) bool {
		return !before.live.hasService(f.service) || before.live[f] != c.value
	})
	return before
}

// checkCommand checks every field of every live spec after a command that has succeeded.
func (u *stackUser) checkCommand(command stackCommand, before stackState) {
	after := u.readState()
	for _, f := range listFields(before.live, after.live, after.latestSpecs, u.listHandValues()) {
		allowed := u.listAllowedValues(command, f, before, after)
		if allowed != nil && !slices.Contains(allowed, after.live[f]) {
			u.world.failf("after %s, %s has %s=%q; want one of %q. It had %q, and the changes by hand were %v",
				command, f.service, f.path, after.live[f], allowed, before.live[f], u.byHand)
		}

		// Otherwise the next command could not tell that somebody has made the change.
		c, isByHand := u.byHand[f]
		isRecorded := after.latestSpecs.hasService(f.service) && after.latestSpecs[f] == c.value
		isDockersImage := u.app.IsSwarmFile && f.path == pathImage // it stays unless the file's image has changed
		if isByHand && isRecorded && !isDockersImage && command != byAutomaticRollback {
			u.world.failf("after %s, revision %d has %s=%q of %s, which was set by hand",
				command, after.latest.Number, f.path, c.value, f.service)
		}
	}

	if after.isLive() {
		u.checkPassword(u.password)
	}
}

func (u *stackUser) listHandValues() stackFields {
	values := stackFields{}
	for f, c := range u.byHand {
		values[f] = c.value
	}
	return values
}

// listAllowedValues returns what a field may be after a command, or nil if other rules decide that.
func (u *stackUser) listAllowedValues(command stackCommand, f field, before, after stackState) []string {
	kept, recorded := before.live[f], after.latestSpecs[f]
	switch {
	case f == field{"worker1", pathReplicas} && u.app.Autoscales: // see watchAutoscaling
		return nil
	case f == field{"migrate", pathReplicas}: // a way back takes its replica, so that an old migration does not run
		return nil
	case command == byAutomaticRollback:
		// A migration is not undone, and a database stays on the files that it has upgraded. If it has also got a new
		// name, the service with the old name does not return.
		hasStayed := func(service string) bool { return slices.Contains(after.latest.Stayed, stackName+"_"+service) }
		wasDatabase := appContainer{service: f.service}.isDatabase()
		if f.service == "migrate" || hasStayed(f.service) || (wasDatabase && hasStayed(u.folder.Database)) {
			return nil
		}
		if strings.HasPrefix(f.path, "TaskTemplate/") && before.ofReplicas.hasService(f.service) {
			return []string{kept, before.ofReplicas[f]} // a hotfix that no replica has had may go
		}
		return []string{kept}
	}

	if c, ok := u.byHand[f]; ok && after.latestSpecs.hasService(f.service) {
		return listValuesOfFate(fates[command][c.kind], f, before, after)
	}

	// A small command changes only what it is about. It may also remove what a failed revision has left.
	isSmall := command == byVariable || command == byImageUpdate
	isAbout := (command == byVariable && isSetByVariable(f)) || (command == byImageUpdate && f.path == pathImage)
	switch {
	case !isSmall:
		return []string{recorded}
	case !before.isLive():
		return []string{kept, recorded}
	case isAbout:
		return []string{recorded}
	}
	return []string{kept}
}

// listValuesOfFate returns what a field that was changed by hand may be after a command.
func listValuesOfFate(fate fate, f field, before, after stackState) []string {
	kept, recorded := before.live[f], after.latestSpecs[f]
	choose := func(isKept bool) string {
		if isKept {
			return kept
		}
		return recorded
	}

	switch fate {
	case staysIfSameCount: // after a failed deploy, either revision may count as the one that is left
		return []string{choose(before.lastLiveSpecs[f] == recorded), choose(before.latestSpecs[f] == recorded)}
	case staysUnlessVariable:
		return []string{choose(!isSetByVariable(f))}
	}
	return []string{choose(fate == stays)}
}

// isSetByVariable reports whether the Compose file takes a field from the variable COLOR.
func isSetByVariable(f field) bool { return f.path == pathColor || f.path == pathEnv+"TINT" }

// checkNothingChanged checks that a command which was refused, or which waits, has left all specs alone.
func (u *stackUser) checkNothingChanged(event string, before stackState) {
	after := u.readState()
	for _, f := range listFields(before.live, after.live) {
		isAutoscaled := f == field{"worker1", pathReplicas} && u.app.Autoscales
		if after.live[f] != before.live[f] && !isAutoscaled {
			u.world.failf("after %s, %s has %s=%q; want still %q", event, f.service, f.path, after.live[f], before.live[f])
		}
	}
}

// checkPlan checks that a command's output names each change by hand, and says truly whether the command keeps it.
func (u *stackUser) checkPlan(command stackCommand, output string) {
	after := u.readState()
	for f, c := range u.byHand {
		// As in Docker, `stack deploy` keeps the image of a service whose file has not changed. Its revision then has it.
		if u.app.IsSwarmFile && f.path == pathImage && after.latestSpecs[f] == c.value {
			continue
		}

		heading := "Changes by hand that are undone:"
		if after.live[f] == c.value {
			heading = "Changes by hand that stay:"
		}

		namesIt := func(line string) bool {
			return strings.HasPrefix(line, f.service+": ") && strings.Contains(line, c.word)
		}
		if after.live.hasService(f.service) && !slices.ContainsFunc(listLinesBelow(output, heading), namesIt) {
			u.world.failf("%s does not list %q of %s under %q", command, c.word, f.service, heading)
		}
	}
}

// listLinesBelow returns the indented lines that follow a heading, without their indentation.
func listLinesBelow(output, heading string) (lines []string) {
	_, rest, _ := strings.Cut(output, heading+"\n")
	for line := range strings.Lines(rest) {
		if !strings.HasPrefix(line, "  ") {
			break
		}
		lines = append(lines, strings.TrimSpace(line))
	}
	return lines
}
