package swarm

import (
	"fmt"
	"regexp"
	"strings"
	"time"
)

// These steps put an untidy history between the good deploy, the damage and the undo. The database keeps its password
// in its volume, as a real one does. Three rules hold:
//
//   - After going back, the services have the password and the settings with which the data ran.
//   - A command that the client advises leads to a state that has served.
//   - No confirmed row disappears unless a person has agreed; see [appData].

// advisedWayBack matches the way back that a failed deploy prints.
var advisedWayBack = regexp.MustCompile(`(?m)^ +shoal (stack rollback --with-data .*)$`)

// changePassword does what the manual says: it changes the password in the database, and then rotates the secret.
func (u *stackUser) changePassword() {
	u.sendPassword("secret", "rotate", "--detach")
	if m := u.findMount(rowsPath); m.host != nil {
		m.write("password", u.password)
	}
	u.awaitCalm()
}

func (u *stackUser) moveDatabase() {
	if m := u.findMount(rowsPath); m.host != nil {
		u.mustRun("volume", "move", m.volume, u.drawOtherHost(m.host).name)
		u.awaitCalm()
	}
}

// makeHistory does some of the things that keep a stack serving, but make it differ from its revision.
func (u *stackUser) makeHistory() {
	live := u.beginCommand().live
	for _, event := range []func(){
		u.changePassword,
		u.moveDatabase,
		func() { u.hotfixImage(live) },
		func() { u.hotfixVariable(live) },
	} {
		if u.rng.IntN(2) == 0 && !u.world.hasFailed() {
			event()
			u.awaitCalm()
		}
	}
}

// beginHistory deploys sound code, changes it by hand, and returns the revision's number and what runs then.
func (u *stackUser) beginHistory() (revision int, ran stackFields) {
	u.mustDeploy(u.edit(works))
	u.changePassword()
	u.makeHistory()

	state := u.readState()
	return state.latest.Number, state.live
}

// checkRestoredState checks that the stack serves with the data's password and with the settings that ran.
func (u *stackUser) checkRestoredState(ran stackFields) {
	u.awaitCalm()
	u.mustRun("status", stackName)
	if u.world.hasFailed() {
		return
	}

	u.checkPassword(u.findMount(rowsPath).read("password"))
	live := readLiveFields(u.world.snapshot())
	for _, f := range listFields(ran, live) {
		isSetting := f.path == pathImage || strings.HasPrefix(f.path, pathEnv)
		if isSetting && (f.service == "web" || f.service == "worker1") && live[f] != ran[f] {
			u.world.failf("after going back, %s has %s=%q, but the data ran with %q", f.service, f.path, live[f], ran[f])
		}
	}
}

// goBackPerhapsOnFullDisks runs a restore. On full disks it may be refused, but must stop nothing that it cannot start.
func (u *stackUser) goBackPerhapsOnFullDisks(args ...string) {
	if u.rng.IntN(3) > 0 {
		u.mustRun(args...)
		return
	}

	before := u.observe()
	u.nearlyFillDisks()
	err := u.run(args...)

	// The restored revision may have fewer services, so only a refusal must leave all of them.
	after := u.observe()
	hasLostService := err != nil && len(after.counts) < len(before.counts)
	if hasLostService || len(u.listRunning(appContainer.isDatabase)) == 0 {
		u.world.failf("a restore on full disks has ended with %v, and left only %s running", err, after)
	}

	u.setDiskUsage(0)
	time.Sleep(65 * time.Second)
	if err != nil {
		u.mustRun(args...)
	}
}

// undoAfterHistory goes back past the damage and its hotfixes, and may then change its mind.
func (u *stackUser) undoAfterHistory(serving) {
	revision, ran := u.beginHistory()
	u.releaseCode(deletesRows)
	for range u.rng.IntN(4) {
		u.releaseCode(works)
	}
	u.makeHistory()

	replaced := u.readState()
	u.goBackPerhapsOnFullDisks("stack", "rollback", "--with-data", fmt.Sprint("--to=", revision), "--yes", stackName)
	u.checkRestoredState(ran)
	u.checkWentBack()

	if u.rng.IntN(2) == 0 && replaced.isLive() {
		// The plan dates the data by the order to stop, and visitors write until the tasks have ended.
		for _, path := range []string{rowsPath, uploadsPath} {
			u.agreeToGoBack(path, u.findLastLoss(path).Add(-time.Nanosecond))
		}
		u.mustRun("stack", "rollback", "--with-data", "--undo", "--yes", stackName)
		u.checkRestoredState(replaced.live)
	}
	u.deployFix()
}

// followAdvice has deploys fail, the first of them perhaps before anybody knows, and runs what the last one advises.
func (u *stackUser) followAdvice(serving) {
	if u.app.FollowsTag { // no client prints anything
		return
	}

	_, ran := u.beginHistory()
	if u.rng.IntN(2) == 0 {
		first := u.startDeploy(u.edit(crashesWeb))
		defer func() { <-first.done }()
		u.pause()
	}

	last := u.startDeploy(u.edit(u.drawFlaw()))
	<-last.done
	u.awaitCalm()

	if advice := advisedWayBack.FindStringSubmatch(last.output.String()); advice != nil {
		u.mustRun(append(strings.Fields(advice[1]), "--yes")...)
		u.checkRestoredState(ran)
	}
	u.deployFix()
}
