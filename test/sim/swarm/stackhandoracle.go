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
	byRollbackWithData  stackCommand = "a rollback with data"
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
	byRollbackWithData:  {stays, staysIfSameCount, stays, isUndone},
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
	// liveBefore is the newest apart from latest that has been live, or was replaced on its way there.
	liveBefore cluster.Outcome
	// latestSpecs and lastLiveSpecs are what those have recorded.
	latestSpecs, lastLiveSpecs stackFields
	// superseded has the specs of the revisions that another deploy has overtaken. They may have run between the
	// moments at which the user looks.
	superseded []stackFields
	isCalm     bool
}

func (u *stackUser) readState() stackState {
	snap := u.world.snapshot()
	s := stackState{live: readLiveFields(snap), ofReplicas: readReplicaFields(snap), isCalm: findWork(snap) == ""}
	if stack, ok := store.Get[*cluster.Stack](snap, stackName); ok {
		for _, o := range stack.Outcomes {
			if s.latest.WasLive || s.latest.WasWritten {
				s.liveBefore = s.latest
			}
			s.latest = o
			if o.WasLive {
				s.lastLive = o
			} else if o.State == cluster.RevisionSuperseded {
				s.superseded = append(s.superseded, readRevisionFields(snap, o))
			}
		}
	}

	s.latestSpecs, s.lastLiveSpecs = readRevisionFields(snap, s.latest), readRevisionFields(snap, s.lastLive)
	return s
}

// isLive reports whether the newest revision is live, so that nothing of a failed revision is left.
func (s stackState) isLive() bool { return s.isCalm && s.latest.State == cluster.RevisionLive }

// isStopped reports whether no service has a replica.
func (s stackState) isStopped() bool {
	for f, value := range s.live {
		if f.path == pathReplicas && value != "0" && f.service != "migrate" {
			return false
		}
	}
	return true
}

// hasOtherVolume reports whether the user has given the rows another volume than the first.
func (s stackState) hasOtherVolume() bool {
	for f, value := range s.live {
		isSource := strings.Contains(f.path, "/Mounts/") && strings.HasSuffix(f.path, "/Source")
		if isSource && strings.HasPrefix(value, stackName+"_data") && value != stackName+"_data" {
			return true
		}
	}
	return false
}

// checkHandChanges checks what a period has done to the specs, and notes the changes by hand that it has brought.
func (u *stackUser) checkHandChanges(v verdict) {
	in, command := v.command, classifyCommand(v)
	switch {
	case command == byGitPush && len(u.listStopped(v.state)) > 0:
		u.checkNothingChanged("a push to a stopped stack", v.state)
	case command == byGitPush || command == byImageUpdate:
		if v.hasNewRevision() && v.after.isLive() && v.state.isCalm {
			u.checkCommand(command, v.state)
		}
	case in == nil: // no result is determined
	case in.err != nil && strings.Contains(v.output, "Rolling back to revision"): // it has failed, and was not refused
		u.memory.hasUnknownChanges = true
	case in.has("--dry-run"), in.role == asViewer, in.err != nil && command != "" && !v.hasNewRevision():
		u.checkNothingChanged("a refusal or a dry run", v.state)
	case command == byVariable && v.state.lastLive.ID == "": // the value is only stored, and there is no plan
		u.checkNothingChanged("a change of a variable without a live revision", v.state)
	case in.err == nil && command != "":
		maps.DeleteFunc(u.memory.byHand, func(f field, c handChange) bool { // the file has that image now
			return command == byDeploy && f.path == pathImage && parseBuild(c.value) == in.release.Code
		})
		u.checkCommand(command, v.state)
		u.checkPlan(command, v.state, in.printed())
	case command == byDeploy && v.state.isLive() && !u.app.hasAny(pausesOnFailure, swarmFile):
		u.checkCommand(byAutomaticRollback, v.state)
	case command == "" && !in.is("service", "compose", "stack rm", "env"):
		for f, c := range u.memory.byHand {
			if v.after.live[f] != c.value {
				u.reportf(ruleHandChanges, "shoal %s has undone %s of %s",
					strings.Join(in.args, " "), c.word, f.service)
			}
		}
	}

	u.checkStops(v)
	u.noteOutlastingChanges(v)
	maps.DeleteFunc(u.memory.byHand, func(f field, c handChange) bool {
		return !v.after.live.hasService(f.service) || v.after.live[f] != c.value
	})
	if v.ran("service update", "service scale", "service rollback", "compose stop", "compose kill", "compose start") {
		u.noteHandChanges(v)
	}

	// A rollback with data may bring earlier changes by hand back.
	hasRestored := slices.ContainsFunc(v.clients, (*invocation).restoresStack)
	u.memory.hasUnknownChanges = u.memory.hasUnknownChanges || (hasRestored && u.memory.hasHadHandChanges)
	u.memory.hasHadHandChanges = u.memory.hasHadHandChanges || len(u.memory.byHand) > 0 || u.memory.hasUnknownChanges
	if v.automatic != "" {
		u.memory.earlierSpecs = append(u.memory.earlierSpecs, v.state.live)
	}
}

// noteOutlastingChanges follows the restrictions by hand through their service's removal and its return.
func (u *stackUser) noteOutlastingChanges(v verdict) {
	if v.hasSucceeded() && v.command.is("stack restrictions") && v.command.has("--end") {
		clear(u.memory.outlasting)
	}

	for f, c := range u.memory.outlasting {
		if v.after.live.hasService(f.service) {
			u.memory.byHand[f] = c
			delete(u.memory.outlasting, f)
		}
	}
	for f, c := range u.memory.byHand {
		if c.kind == restricted && !v.after.live.hasService(f.service) && v.ran("compose down", "stack rm") {
			u.memory.outlasting[f] = c
		}
	}
}

// classifyCommand returns the column of the table of fates for a period, or "" if it has none.
func classifyCommand(v verdict) stackCommand {
	switch in := v.command; {
	case in == nil && len(v.clients) == 0 && !v.hasFault:
		return v.automatic
	case in == nil:
	case in.isDeploy():
		return byDeploy
	case in.is("env set", "env rm") && !in.has("--no-deploy") && v.state.latest.ID != "":
		return byVariable
	case in.is("stack restore"):
		return byRestore
	case in.restoresStack():
		return byRollbackWithData
	case in.is("stack rollback") && in.has("restrictions"):
		return byOpeningRollback
	case in.is("stack rollback"):
		return byRollback
	}
	return ""
}

// noteHandChanges notes the fields that the user's commands have changed, and that now differ from the revision's.
func (u *stackUser) noteHandChanges(v verdict) {
	for _, f := range listFields(v.state.live, v.after.live) {
		value := v.after.live[f]
		isOfRevision := value == v.after.latestSpecs[f] || value == v.after.lastLiveSpecs[f]
		if value == v.state.live[f] || isOfRevision || !v.after.live.hasService(f.service) {
			continue
		}

		switch name, isVariable := strings.CutPrefix(f.path, pathEnv); {
		case f.path == pathReplicas && value == "0":
			u.memory.byHand[f] = handChange{stopped, value, "stopped"}
		case f.path == pathReplicas:
			u.memory.byHand[f] = handChange{scaled, value, "replicas"}
		case strings.HasPrefix(f.path, pathPorts) && value == "":
			u.memory.byHand[f] = handChange{restricted, value, "ports"}
		case f.path == pathAllowlist && u.app.hasPorts():
			u.memory.byHand[f] = handChange{restricted, value, "shoal.publish.from"}
		case f.path == pathAllowlist: // it restricts nothing
			u.memory.hasUnknownChanges = true
		case f.path == pathImage:
			u.memory.byHand[f] = handChange{hotfixed, value, "image"}
		case f.path == pathMemory:
			u.memory.byHand[f] = handChange{hotfixed, value, "memory"}
		case isVariable:
			u.memory.byHand[f] = handChange{hotfixed, value, name}
		}
	}

	// The table does not say what becomes of a whole earlier spec, or of a change that has raced with a revision.
	u.memory.hasUnknownChanges = u.memory.hasUnknownChanges || v.ran("service rollback") || v.command == nil
}

// listStopped returns the services that the user has stopped, and that nothing has started since.
func (u *stackUser) listStopped(state stackState) (names []string) {
	for f, c := range u.memory.byHand {
		if c.kind == stopped && state.live[f] == c.value {
			names = append(names, f.service)
		}
	}
	return names
}

// mayLackRelease reports whether the user has kept a server from running the live release.
func (u *stackUser) mayLackRelease(state stackState) bool {
	for f, c := range u.memory.byHand {
		isOtherCode := u.app.has(followedTag) || parseCode(c.value) != parseCode(state.latestSpecs[f])
		if c.kind == stopped || (f.path == pathImage && isOtherCode) {
			return true
		}
	}
	return u.memory.hasUnknownChanges || !state.live.hasService("web")
}

// checkCommand checks every field of every live spec after a command that has succeeded.
func (u *stackUser) checkCommand(command stackCommand, before stackState) {
	// Unknown changes may be restrictions, which the first deploy after a removal brings back.
	if u.memory.hasUnknownChanges && (command != byDeploy || !before.live.hasService("web")) {
		return
	}
	u.memory.hasUnknownChanges = false

	after := u.readState()
	for _, f := range listFields(before.live, after.live, after.latestSpecs, u.listHandValues()) {
		allowed := u.listAllowedValues(command, f, before, after)
		c, isByHand := u.memory.byHand[f]
		if command == byRollbackWithData && allowed != nil && (!isByHand || fates[command][c.kind] == isUndone) {
			// The data gets the specs with which it ran.
			for _, earlier := range slices.Concat(u.memory.earlierSpecs, before.superseded) {
				allowed = append(allowed, earlier[f])
			}
		}
		if allowed != nil && !slices.Contains(allowed, after.live[f]) {
			u.reportf(ruleHandChanges, "after %s, %s has %s=%q; want one of %q. It had %q; by hand: %v",
				command, f.service, f.path, after.live[f], allowed, before.live[f], u.memory.byHand)
		}

		// Otherwise the next command could not tell that somebody has made the change.
		isRecorded := after.latestSpecs.hasService(f.service) && after.latestSpecs[f] == c.value
		isDockersImage := u.app.has(swarmFile) && f.path == pathImage // it stays unless the file's image has changed
		if isByHand && isRecorded && !isDockersImage && command != byAutomaticRollback {
			u.reportf(ruleHandChanges, "after %s, revision %d has %s=%q of %s, which was set by hand",
				command, after.latest.Number, f.path, c.value, f.service)
		}
	}
}

func (u *stackUser) listHandValues() stackFields {
	values := stackFields{}
	for f, c := range u.memory.byHand {
		values[f] = c.value
	}
	return values
}

// listAllowedValues returns what a field may be after a command, or nil if other rules decide that.
func (u *stackUser) listAllowedValues(command stackCommand, f field, before, after stackState) []string {
	if c, ok := u.memory.outlasting[f]; ok && after.live.hasService(f.service) {
		return []string{c.value}
	}

	kept, recorded := before.live[f], after.latestSpecs[f]
	switch {
	case f == field{"worker1", pathReplicas} && u.app.has(autoscaling): // see checkAutoscalingLocked
		return nil
	case f == field{"migrate", pathReplicas}: // a way back takes its replica, so that an old migration does not run
		return nil
	case f.path == pathReplicas && (command == byRestore || command == byRollbackWithData) && before.isStopped():
		return []string{recorded} // whoever restores a stack that is stopped as a whole wants it to run
	case command == byAutomaticRollback:
		// A migration is not undone, and a database stays on the files that it has upgraded. If it has also got a new
		// name, the service with the old name does not return.
		hasStayed := func(service string) bool { return slices.Contains(after.latest.Stayed, stackName+"_"+service) }
		wasDatabase := isDatabaseService(f.service)
		if f.service == "migrate" || hasStayed(f.service) || (wasDatabase && hasStayed(u.folder.Database)) {
			return nil
		}
		if f.path == "Labels/"+cluster.LabelSignIn && len(after.latest.KeptRestrictions) > 0 {
			return []string{kept, "true"} // a sign-in of the failed revision stays
		}
		if strings.HasPrefix(f.path, "TaskTemplate/") && before.ofReplicas.hasService(f.service) {
			return []string{kept, before.ofReplicas[f]} // a hotfix that no replica has had may go
		}
		return []string{kept}
	}

	if c, ok := u.memory.byHand[f]; ok && after.latestSpecs.hasService(f.service) {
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
		isAutoscaled := f == field{"worker1", pathReplicas} && u.app.has(autoscaling)
		if after.live[f] != before.live[f] && !isAutoscaled {
			u.reportf(ruleHandChanges, "after %s, %s has %s=%q; want still %q",
				event, f.service, f.path, after.live[f], before.live[f])
		}
	}
}

// checkPlan checks that a command's output names each change by hand, and says truly whether the command keeps it.
func (u *stackUser) checkPlan(command stackCommand, before stackState, output string) {
	if u.memory.hasUnknownChanges {
		return
	}

	after := u.readState()
	for f, c := range u.memory.byHand {
		// A change by hand is a difference from the live revision. That one can have caught up, as after a restore.
		if before.isLive() && before.latestSpecs[f] == c.value {
			continue
		}

		// As in Docker, `stack deploy` keeps the image of a service whose file has not changed. Its revision then has
		// it.
		if u.app.has(swarmFile) && f.path == pathImage && after.latestSpecs[f] == c.value {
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
			u.reportf(ruleHandChanges, "%s does not list %q of %s under %q", command, c.word, f.service, heading)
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
