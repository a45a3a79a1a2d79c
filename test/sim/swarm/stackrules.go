package swarm

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/control/stack/exposure"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// This file has the rules that are checked whenever the stack has come to rest. They know commands only by their words
// and their output, and no history by its name. They read the cluster state, but call nothing of the product that
// decides.

// checkRelease checks that a sound release goes live, and that a live one runs.
func (u *stackUser) checkRelease(v verdict) {
	in, now := v.command, u.observe()
	if in != nil && in.isDeploy() {
		canGoLive := u.isSound(in.release) && !v.wasBlocked && !u.isBlocked()
		if in.err != nil && canGoLive && v.hasNewRevision() {
			u.reportf(ruleRelease, "the deploy of the sound release %d fails: %v", in.release.Serial, in.err)
		}
		if in.err == nil {
			u.editData(func(d *appData) { d.mayBeOlder = false })
		}
	}

	if !v.after.isLive() {
		return
	}

	u.checkPassword(u.password)
	if _, isKnown := u.memory.liveAs[v.after.latest.ID]; !isKnown && now.isWhole() {
		u.memory.liveAs[v.after.latest.ID] = now.whole
	}

	// Data can have run with what a failed revision has left of itself. A restore brings that back, and says so.
	// A change of a variable keeps it, with a warning.
	hasSaidSo := strings.Contains(v.output, "which come back too") ||
		strings.Contains(v.output, "keeps the code of a failed revision")
	isMixed := !now.isWhole() && !u.mayLackRelease(v.after) && hasSaidSo
	if isMixed || strings.Contains(v.output, "The code of a failed revision ran with this data") {
		u.memory.hasUnknownChanges = true
	}

	isExcused := v.hasBadCode || u.isBlocked() || hasSleeper(u.world.snapshot()) || u.mayLackRelease(v.after)
	if !now.isWhole() && !isExcused && !u.awaitTrue(func() bool { return u.observe().isWhole() }) {
		u.reportf(ruleRelease, "the history calls revision %d live, but %s runs", v.after.latest.Number, now)
	}
}

// awaitTrue reports whether a condition comes to hold within a minute.
func (u *stackUser) awaitTrue(holds func() bool) bool {
	for began := time.Now(); !holds(); time.Sleep(time.Second) {
		if time.Since(began) > time.Minute || u.isVoid() {
			return false
		}
	}
	return true
}

// checkWayBack checks that a first rollback without a target leads to the last release before the latest that was live.
func (u *stackUser) checkWayBack(v verdict) {
	isFirst := !u.memory.hasGoneBack
	u.memory.hasGoneBack = !isFirst || v.ran("stack rollback", "stack restore", "service rollback")
	isRollback := v.hasSucceeded() && v.command.is("stack rollback")
	if !isFirst || !isRollback || v.command.has("--to", "--before", "--dry-run") {
		return
	}

	want, now := u.memory.liveAs[v.state.liveBefore.ID], u.observe()
	if now.isWhole() && want.Serial != 0 && (now.whole.Serial != want.Serial || now.whole.Code != want.Code) {
		u.reportf(ruleWayBack, "the rollback leads to %s, want release %d with code %d", now, want.Serial, want.Code)
	}
}

// refusal matches the reasons for which a way back may be refused.
var refusal = regexp.MustCompile(`has no (checkpoint|revision)|Deploy a removed stack again|left the volumes alone|` +
	`nothing to undo|has no backup repository|--allow|--keep-volume|is older than its code`)

// checkRefusal checks that a way back succeeds, unless its code cannot run or it has given a reason.
func (u *stackUser) checkRefusal(v verdict) {
	in := v.command
	if in == nil || in.err == nil || in.role != asAdmin || !in.is("stack rollback", "stack restore") {
		return
	}

	if !v.hasBadCode && !v.wasBlocked && !u.isBlocked() && !refusal.MatchString(v.output) {
		u.reportf(ruleRefusal, "the way back fails: %s", joinLines(in.err.Error()))
	}
}

// checkPort checks that web's published port leads to the port on which it listens.
func (u *stackUser) checkPort(v verdict) {
	web, exists := u.world.snapshot().ServiceByName(stackName + "_web")
	now := u.observe()
	mayHavePaused := u.app.hasAny(pausesOnFailure, swarmFile) && !v.after.isLive()
	if !exists || !now.isWhole() || mayHavePaused {
		return
	}

	for _, p := range web.Endpoint.Ports {
		if p.PublishedPort == sitePort && int(p.TargetPort) != now.whole.Port {
			u.reportf(ruleRelease, "web listens on port %d, but publishes %d", now.whole.Port, p.TargetPort)
		}
	}
}

// isOutagePlanned reports whether a person has stopped or removed something that the site needs, or a lock blocks
// the site.
func (u *stackUser) isOutagePlanned() bool {
	isBlocking := func(l shoalapi.Lock) bool { return l.Address == siteHost && l.State == shoalapi.LockBlocking }
	if slices.ContainsFunc(exposure.ListLocks(u.world.snapshot()), isBlocking) {
		return true
	}

	isNeeded := func(name string) bool { return name == "web" || name == "proxy" || isDatabaseService(name) }
	return !u.memory.isWanted || slices.ContainsFunc(u.listStopped(u.readState()), isNeeded)
}

// checkRecovery checks that a failed release goes back unless it has changed data, and that sound code serves.
func (u *stackUser) checkRecovery(v verdict) {
	in := v.command
	if u.isBlocked() || u.isOutagePlanned() {
		return
	}

	if in != nil && in.isDeploy() && in.err != nil && v.state.isLive() && v.serving.isWhole() && v.hasNewRevision() {
		mayStay := u.app.hasAny(pausesOnFailure, swarmFile) || hasSleeper(u.world.snapshot())
		u.editData(func(d *appData) {
			hasUpgradedDatabase := d.hasWritten[in.release.DatabaseVersion] && d.isDamaged
			mayStay = mayStay || d.hasWritten[in.release.Code] || hasUpgradedDatabase
		})
		now := u.observe()
		if want := u.addWorking(v.serving, now, in.release); !mayStay && now.String() != want.String() {
			u.reportf(ruleRecovery, "after a failed release that has changed no data, %s runs, want %s", now, want)
		}
	}

	hasGoodCode := !v.hasBadCode && v.after.isLive()
	if hasGoodCode && u.visitors.have(steadyVisits) && !u.awaitTrue(u.visitors.areServed) {
		u.reportf(ruleRecovery, "the site stays down, although its code is sound; %s runs", u.observe())
	}
}

// addWorking returns what served before a failed release, but for the services that may keep that release and do: those
// that it does not break, if its migration has succeeded or it has brought another volume.
func (u *stackUser) addWorking(before, now serving, r release) serving {
	code := u.traitOf(r.Code)
	isMigration := func(p *appProcess) bool { return p.isMigration && p.serial == r.Serial }
	hasMigrated := u.findProcess(isMigration) != nil && !code.breaksMigration()
	if !hasMigrated && r.Volume == before.whole.Volume && r.Database == before.whole.Database {
		return before
	}

	want := serving{counts: maps.Clone(before.counts)}
	for service, versions := range now.counts {
		isBroken := code.breaks(service) || (service == "web" && code.breaksPages())
		if !isBroken && len(versions) == 1 {
			want.counts[service] = versions
		}
	}
	return want
}

// checkWarningOfDowngrade checks that a deploy which has put an old version back on upgraded files says so.
func (u *stackUser) checkWarningOfDowngrade(v verdict) {
	needsWarning := false
	u.editData(func(d *appData) { needsWarning, d.needsWarning = d.needsWarning, false })

	isWatched := v.command != nil && v.command.isDeploy() && !v.command.has("--detach") && !u.app.has(swarmFile)
	if needsWarning && isWatched && !strings.Contains(v.output, "those changes stay") {
		u.reportf(ruleUpgradedData, "an old version is back on upgraded files, and the deploy has not said so")
	}
}

// hasExcuseForOutage reports whether a fault, bad code or a person's stop may have taken the site down in the step.
func (u *stackUser) hasExcuseForOutage(v verdict) bool {
	wasStopped := v.ran("compose stop", "compose kill", "compose down", "stack rm", "kill", "stop", "rm") ||
		slices.ContainsFunc(v.clients, scalesToZero) // a deploy that is under way may have undone it by now
	return v.hasFault || v.hasBadCode || v.wasBlocked || u.isBlocked() || u.isOutagePlanned() || wasStopped
}

func scalesToZero(in *invocation) bool {
	isZero := func(arg string) bool { return strings.HasSuffix(arg, "=0") }
	return in.is("service scale") && slices.ContainsFunc(in.args, isZero)
}

// checkRequests checks that no request has failed without a reason.
func (u *stackUser) checkRequests(v verdict) {
	route := field{"web", "Labels/shoal.http"} // the manual says that it cannot move without a gap
	if u.hasExcuseForOutage(v) || !v.wasServed || v.state.live[route] != v.after.live[route] {
		return
	}

	refusals := slices.DeleteFunc(u.visitors.listRefusals(v.began), isMaintenancePage)
	if len(refusals) == 0 {
		return
	}

	u.memory.hasBeenHarmed = true
	hasAnnouncedOutage := strings.Contains(v.output, "another service takes over the volume")
	if !u.app.has(swarmFile) && !hasAnnouncedOutage { // a Swarm file keeps Docker's behavior, without waiting
		u.reportf(ruleRequests, "%d requests have failed, the first with status %d", len(refusals), refusals[0].Code)
	}
}

// checkStatus checks that `status` fails once visitors have been refused for a minute.
func (u *stackUser) checkStatus(verdict) {
	succeeds := func() bool {
		_, err := u.run("status", stackName)
		return err == nil
	}

	mayBeOlder := false
	u.editData(func(d *appData) { mayBeOlder = d.mayBeOlder })
	isRefusing := u.visitors.have(steadyVisits) && !u.visitors.areServed() && !u.isOutagePlanned()

	// With older data, the command has a chance to call the stack live, which [stackOracle.checkSchema] would see.
	if (isRefusing || mayBeOlder) && succeeds() && isRefusing && !u.awaitTrue(u.visitors.areServed) && succeeds() {
		u.reportf(ruleStatus, "status exits with 0, although every request has failed for a minute")
	}
}

var (
	// changedKeys matches a plan's list of the labels that differ, which does not say what they mean.
	changedKeys = regexp.MustCompile(`labels\[[^\]]*\]`)
	// saysItStays matches the messages that name a restriction because it does not end.
	saysItStays = regexp.MustCompile(`(?s)stays\s+in\s+maintenance.*?--off|Changes by hand that stay:\n(  [^\n]*\n)*|` +
		`Keeping a restriction[^\n]*\n(  [^\n]*\n)*|keeps\s+what\s+was\s+closed.*?undoes`)
)

// listAnnouncements returns the parts of some output that may announce the end of a restriction.
func listAnnouncements(output string) string {
	plan, undone, _ := strings.Cut(saysItStays.ReplaceAllString(output, ""), "Changes by hand that are undone:")
	return joinLines(changedKeys.ReplaceAllString(plan, "") + undone)
}

// checkExposure checks that a person has asked for each opening of an address, or has been told of it.
func (u *stackUser) checkExposure(v verdict) {
	messages := listAnnouncements(v.printed)
	mayEnd := func(r restriction) bool {
		asksForIt := func(in *invocation) bool {
			if r == byMaintenance {
				return in.has("--off") && in.err == nil
			}
			if in.is("stack restrictions") {
				return in.has("--end") && in.err == nil
			}
			return in.has("restrictions", "--unlock", "--publish-add") || in.is("service rollback")
		}
		return slices.ContainsFunc(v.clients, asksForIt) || strings.Contains(messages, string(r))
	}

	mayWake := !u.app.has(sleeps) || u.visitors.have(steadyVisits) || v.ran("stack maintenance")
	for address, former := range u.exposure.takeOpenings(mayWake, mayEnd) {
		u.reportf(ruleExposure, "%s admits strangers again, and no message has named %q", address, former)
	}

	if v.hasSucceeded() && v.command.is("stack maintenance") && !v.command.has("--dry-run") {
		met := u.exposure.tryAddress(siteHost)
		isOff := v.command.has("--off")
		hasNotBegun := !isOff && slices.Contains(met, admitted)
		hasNotEnded := isOff && u.visitors.areServed() && slices.Contains(met, byMaintenance)
		if hasNotBegun || hasNotEnded {
			u.reportf(ruleExposure, "the command has succeeded, but a stranger meets %q", met)
		}
	}
}

// checkWrites checks the confirmed rows, and reports whether the site has gone back to earlier ones.
func (u *stackUser) checkWrites(v verdict) (hasGoneBack bool) {
	if strings.Contains(v.output, "stays in volume") {
		u.agreeToStartEmpty()
		u.agreeToReplacedRows()
	}

	hasGoneBack = u.checkLiveRows()
	if vanished := u.takeVanishedRows(u.repositories); len(vanished) > 0 && !v.mayDeleteData {
		u.reportf(ruleWrites, "%d confirmed rows have left all disks, and nobody has asked for that", len(vanished))
	}
	return hasGoneBack
}

// checkAutoscalingLocked checks that nothing takes replicas from an autoscaled service while its load is high.
func (u *stackUser) checkAutoscalingLocked(snap *store.Snapshot) {
	s, ok := snap.ServiceByName(stackName + "_worker1")
	if !ok || !u.app.has(autoscaling) || !u.isBusy.Load() {
		return
	}

	if had := u.memory.autoscaled[s.ID]; s.Replicas() < had && s.Replicas() > 0 {
		u.world.failLocked(fmt.Sprintf("the busy worker1 is cut from %d replicas to %d", had, s.Replicas()))
	}
	u.memory.autoscaled[s.ID] = s.Replicas()
}

// checkHistory checks what is asked only once, at the end.
func (u *stackUser) checkHistory() {
	if u.strike.Load() != nil {
		u.reportf(ruleExpectation, "no restore has reached the step of the strike")
	}

	u.checkCheckpoints()
	failedMigration := u.findProcess(func(p *appProcess) bool { return p.isMigration && p.trait.breaksMigration() })
	for a := range store.List[*cluster.Alert](u.world.snapshot()) {
		isOnService := strings.Contains(a.What, stackName+"_web") || strings.Contains(a.What, stackName+"_db")
		isKillDue := a.Rule == "sleep-killed" && u.app.has(startScript)
		isFailureDue := a.Rule == "update-failed" && failedMigration != nil
		if isOnService && !a.FiredAt.IsZero() && !u.memory.hasBeenHarmed && !isKillDue && !isFailureDue {
			u.reportf(ruleAlerts, "an alert has fired, although nothing has gone wrong: %s: %s", a.What, a.Why)
		}
	}
}
