package swarm

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// stackDataSteps is like stackSteps, for an application that protects its data.
var stackDataSteps = map[string]func(*stackUser, serving){
	"rollback with data": (*stackUser).rollBackWithData,
	"stack restore":      (*stackUser).restoreStack,
	"any restore":        (*stackUser).restoreAnyTime,
	"volume restore":     (*stackUser).restoreVolume,
	"reboot":             (*stackUser).rebootNode,
	"down":               (*stackUser).goDownAndUp,
	"down with volumes":  (*stackUser).deleteAndRestore,
	"bad commit":         (*stackUser).undoBadCommit,
	"push while stopped": (*stackUser).pushWhileStopped,
	"renamed volume":     (*stackUser).renameVolume,
	"untidy history":     (*stackUser).undoAfterHistory,
	"advice":             (*stackUser).followAdvice,
	"lost node":          (*stackUser).loseNode,
}

// askForStatus gives the client a chance to call the stack live. It may well fail.
func (u *stackUser) askForStatus() { _ = u.run("status", stackName) }

func (u *stackUser) drawOtherHost(h *host) *host {
	return drawOne(u.rng, slices.DeleteFunc(u.world.runningHosts(), func(other *host) bool { return other == h })...)
}

// backUp backs up the volumes, and returns the option that selects those backups.
func (u *stackUser) backUp() (at string) {
	for _, path := range []string{rowsPath, uploadsPath} {
		u.mustRun("volume", "backup", u.findMount(path).volume)
	}

	at, u.backedUpPassword = "--at="+time.Now().Format(time.RFC3339), u.password
	time.Sleep(20 * time.Second) // until the cluster state is saved too
	return at
}

// releaseCode releases new code by a deploy or by its tag, which may fail.
func (u *stackUser) releaseCode(t trait) {
	if u.app.FollowsTag {
		u.pushTag(t)
	} else {
		<-u.startDeploy(u.edit(t)).done
	}
	u.awaitCalm()
}

func (u *stackUser) releaseDamage() { u.releaseCode(drawOne(u.rng, deletesRows, u.drawFlaw())) }

// goBack runs a command that restores the stack, perhaps after changes by hand. If the leader dies meanwhile, the user
// may have to repeat the command.
func (u *stackUser) goBack(args ...string) {
	atCheckpoint := u.password
	if u.rng.IntN(2) == 0 {
		u.changeByHand()
	}

	command, passwordOfData := byRestore, u.backedUpPassword
	if slices.Contains(args, "rollback") {
		command, passwordOfData = byRollback, atCheckpoint
	}

	// The services get the password that the data knows. A later deploy may give them the rotated one again.
	if u.password != passwordOfData {
		u.password = passwordOfData
		defer func() { u.password = "" }()
	}

	args = append(args, "--yes", stackName)
	if u.rng.IntN(3) > 0 {
		u.runChecked(command, false, commandLine{args: args})
		return
	}

	before := u.beginCommand()
	first := u.start(commandLine{args: args})
	u.pause()
	u.crashLeader(u.rng.IntN(2) == 0)
	if first.wait() != nil {
		u.awaitCalm()
		u.mustRun(args...)
	}
	u.checkCommand(command, before)
}

// expectRestored checks that the code and the data have gone back, and that the tag does not bring the bad code again.
func (u *stackUser) expectRestored(good serving) {
	if u.app.FollowsTag {
		time.Sleep(checkInterval)
	}

	u.expectUnchanged(good, "a restore")
	u.checkWentBack()
	if len(u.listStopped()) == 0 {
		u.mustRun("status", stackName)
	}
}

// deployFix releases sound code, which ends the pause of image updates.
func (u *stackUser) deployFix() {
	if u.app.FollowsTag {
		u.pushCode(works)
	}
	u.deploySound(serving{})
}

func (u *stackUser) rollBackWithData(serving) {
	good := u.mustDeploy(u.edit(works))
	stack, _ := store.Get[*cluster.Stack](u.world.snapshot(), stackName)
	u.releaseDamage()

	args := []string{"stack", "rollback", "--with-data"}
	if u.rng.IntN(2) == 0 { // a hotfix must not evict the checkpoint
		u.releaseCode(u.drawTrait())
		args = append(args, fmt.Sprint("--to=", stack.Latest().Number))
	}

	u.goBack(args...)
	u.expectRestored(good)
	u.deployFix()
}

func (u *stackUser) restoreStack(serving) {
	good := u.mustDeploy(u.edit(works))
	if u.app.Migration != "" && u.rng.IntN(2) == 0 {
		u.releaseCode(failsMigration)
	}

	at := u.backUp()
	u.releaseDamage()
	u.goBack("stack", "restore", at)
	u.expectRestored(good)
	u.deployFix()
}

// restoreAnyTime goes back to whatever the earlier steps have left. That may be refused, but the rules must hold.
func (u *stackUser) restoreAnyTime(serving) {
	u.allowOlderData(true)
	u.password = ""
	for range 2 {
		ago := time.Duration(u.rng.Int64N(int64(time.Since(u.world.start))))
		at := "--at=" + time.Now().Add(-ago).Format(time.RFC3339)
		args := drawOne(u.rng, []string{"stack", "restore", at}, []string{"stack", "rollback", "--with-data"})
		_ = u.run(append(args, "--yes", stackName)...)
		u.awaitCalm()
		u.askForStatus()
	}

	u.folder.Volume = strings.TrimPrefix(u.findMount(rowsPath).volume, stackName+"_")
	u.deployFix()
	u.allowOlderData(false)
}

// restoreVolume gives new code the database from before its migration.
func (u *stackUser) restoreVolume(serving) {
	u.mustDeploy(u.edit(works))
	at := u.backUp()
	for range 1 + u.rng.IntN(2) {
		u.releaseCode(works)
	}

	u.allowOlderData(true)
	u.restoreNewest(at, u.findMount(rowsPath).volume)
	u.migrateOlderData()
}

// migrateOlderData ends a step that has replaced the data without the code. Nothing may pass for live until the
// migrations have run, and a deploy of the unchanged folder must run them.
func (u *stackUser) migrateOlderData() {
	u.awaitCalm()
	u.askForStatus()

	switch u.rng.IntN(5) {
	case 0:
		_ = u.run("stack", "rollback", "--wait", stackName)
	case 1:
		<-u.startSettingColor(u.drawColor()).done
	case 2:
		u.releaseCode(u.drawFlaw())
		u.askForStatus()
		u.edit(works)
	}

	u.awaitCalm()
	u.mustDeploy(u.folder)
	u.mustRun("status", stackName)
	u.allowOlderData(false)
}

func (u *stackUser) rebootNode(serving) {
	before := u.mustDeploy(u.edit(works))
	h := u.findMount(drawOne(u.rng, rowsPath, rowsPath, uploadsPath)).host
	if u.world.hasFailed() {
		return
	}

	reboot := commandLine{args: []string{"node", "reboot", "--yes", h.name}, host: u.drawOtherHost(h)}
	if err := u.start(reboot).wait(); err != nil {
		u.world.failf("the reboot of %s fails: %v", h.name, err)
	}
	u.expectUnchanged(before, "a reboot")
}

func (u *stackUser) takeDown(options ...string) {
	down := []string{"compose", "-p", stackName, "-f", u.writeFolder(u.folder), "down", "--yes"}
	u.mustRun(append(down, options...)...)
	u.expectUnchanged(serving{}, "compose down")
	u.revisions.Clear()
}

func (u *stackUser) goDownAndUp(serving) {
	u.takeDown()
	u.deployFix()
}

// deleteAndRestore brings back a stack after `compose down -v`. The user may first have deployed it without its data.
func (u *stackUser) deleteAndRestore(serving) {
	good := u.mustDeploy(u.edit(works))
	at := u.backUp()
	u.takeDown("--volumes")

	if u.rng.IntN(2) == 0 {
		u.agreeToGoBack(rowsPath, time.Time{})
		u.agreeToGoBack(uploadsPath, time.Time{})
		u.deployFix()
		u.checkLosses()
	}

	u.goBack("stack", "restore", at)
	u.expectRestored(good)
	u.deployFix()
}

// renameVolume gives the database a new volume, with or without new code. The user may then go back to the old one.
func (u *stackUser) renameVolume(serving) {
	u.mustDeploy(u.edit(works))
	if u.rng.IntN(2) == 0 {
		// With a new name and a new volume it would be another database, which may run beside the old one.
		for name := u.folder.Database; u.edit(works).Database != name; {
			u.folder.Database = name
		}
	}

	old := u.folder.Volume
	u.folder.Volume = fmt.Sprint("data", u.folder.Serial)
	u.allowOlderData(true)
	u.switchVolume(u.prepareDeploy(u.folder), time.Time{})

	if u.rng.IntN(2) == 0 {
		leftAt := u.findLastLoss(rowsPath)
		u.folder.Volume = old
		rollback := commandLine{args: []string{"stack", "rollback", "--wait", stackName}}
		u.switchVolume(drawOne(u.rng, rollback, u.prepareDeploy(u.folder)), leftAt)
	}
	u.allowOlderData(false)
}

// switchVolume runs a command that gives the database another volume, which has the rows of the given time. The user
// agrees to that only if the command warns of it.
func (u *stackUser) switchVolume(c commandLine, at time.Time) {
	warning := "stays in volume " + u.findMount(rowsPath).volume
	in := u.start(c)
	if err := in.wait(); err != nil {
		u.world.failf("the change of the volume fails: %v", err)
	}
	if strings.Contains(strings.Join(strings.Fields(in.output.String()), " "), warning) {
		u.agreeToGoBack(rowsPath, at)
	}

	u.awaitCalm()
	u.askForStatus()
}

// loseNode destroys the database's node soon after a migration, gets the data back, and adds a new machine.
func (u *stackUser) loseNode(serving) {
	u.mustDeploy(u.edit(works))
	at := u.backUp()
	u.releaseCode(works)
	if u.world.hasFailed() {
		return
	}

	h, lost := u.findMount(rowsPath).host, map[string]string{}
	for _, path := range []string{rowsPath, uploadsPath} {
		if m := u.findMount(path); m.host == h {
			lost[path] = m.volume
		}
	}

	u.allowOlderData(true)
	h.destroy()
	time.Sleep(40 * time.Second) // until the managers have noticed
	if u.run("status", stackName) == nil {
		u.world.failf("status succeeds while the database's node is lost")
	}

	if u.app.HasReplicas {
		u.recoverFromReplicas(h, lost)
	} else {
		u.recoverFromBackups(h, lost, at)
	}

	u.mustRun("node", "demote", h.name)
	time.Sleep(5 * time.Second)
	u.mustRun("node", "rm", "--force", h.name)
	h.start()
	if !u.world.rejoin(h, true) {
		u.world.failf("a new machine cannot join")
	}
	u.migrateOlderData()
}

// recoverFromReplicas fails the lost volumes over, which are given by their paths. With the label or the command, the
// user agrees to the age of a replica.
func (u *stackUser) recoverFromReplicas(h *host, lost map[string]string) {
	for path, name := range lost {
		v, _ := u.world.snapshot().VolumeAt(h.id(), name)
		for _, node := range homes.CopyNodes(v) {
			u.agreeToGoBack(path, v.Reports[node].CopiedAt)
		}
		if !u.app.FailsOver {
			u.mustRun("volume", "recover", "--yes", name)
		}
	}

	if u.app.FailsOver {
		time.Sleep(failoverDelay)
	}
}

// restoreNewest runs `volume restore`. If an earlier volume had the same name, the command lists the last backup of
// each, and the user chooses the newest.
func (u *stackUser) restoreNewest(args ...string) {
	args = append([]string{"volume", "restore", "--yes"}, args...)
	err := u.run(args...)
	if err != nil && strings.Contains(err.Error(), "choose one with --id") {
		rows := strings.Split(err.Error(), "\n")
		args = slices.DeleteFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--at=") })
		err = u.run(append(args, "--id="+strings.Fields(rows[len(rows)-1])[0])...)
	}
	if err != nil {
		u.world.failf("shoal %s: %v", strings.Join(args, " "), err)
	}
}

// recoverFromBackups restores the lost volumes one by one, or gives them up and restores the stack.
func (u *stackUser) recoverFromBackups(h *host, lost map[string]string, at string) {
	if u.rng.IntN(2) == 0 {
		for _, name := range lost {
			u.restoreNewest("--to="+u.drawOtherHost(h).name, name)
		}
		return
	}

	for path, name := range lost {
		u.agreeToGoBack(path, time.Time{})
		u.mustRun("volume", "forget", "--yes", name)
	}
	u.pause()
	u.askForStatus()
	u.mustRun("stack", "restore", "--yes", at, stackName)
}
