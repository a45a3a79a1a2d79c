package swarm

import (
	"slices"
	"strconv"
	"strings"
)

// A database's program upgrades its files as it starts, and records its version in the volume's file "format". An older
// program must not start on them, unless a person has asked for that. A restore brings back the file with the rows.

// parseDatabase returns the version of the database's program that an image names, or 0.
func parseDatabase(image string) int {
	if !strings.Contains(image, "database") {
		return 0
	}

	// The digest begins with a 1, which no digest of the application does.
	digits := image[strings.LastIndex(image, ":")+1:]
	version, _ := strconv.Atoi(digits[max(0, len(digits)-9):])
	return version
}

// isBrokenDatabase reports whether a version of the database's program crashes.
func isBrokenDatabase(version int) bool { return version > 0 && version%2 == 0 }

// crashesBeforeUpgrade reports whether it does so before it has upgraded the files, so that the older one may return.
func crashesBeforeUpgrade(version int) bool { return version > 0 && version%4 == 2 }

// checkFormatLocked checks the files on which a database has just started, and upgrades them.
func (o *stackOracle) checkFormatLocked(c appContainer) {
	m := o.findMount(rowsPath)
	if !m.isWritable() {
		return
	}

	format, _ := strconv.Atoi(m.read("format")) // a new volume has none
	if format > c.database && !o.data.mayDowngrade {
		o.world.failf("%s starts version %d of the database on the files of version %d, and nobody has asked for that",
			c.task, c.database, format)
	}
	if !crashesBeforeUpgrade(c.database) {
		m.writeFromInside("format", strconv.Itoa(c.database))
	}
}

// noteCommand notes whether the user's latest command asks for an earlier state of the stack.
func (o *stackOracle) noteCommand(args []string) {
	o.mu.Lock()
	defer o.mu.Unlock()

	switch {
	case slices.Contains(args, "rollback"), slices.Contains(args, "restore"):
		o.data.mayDowngrade = true
	case slices.Contains(args, "deploy"), slices.Contains(args, "env"):
		o.data.mayDowngrade = false
	}
}

// failUpgrade releases a new version of the database, and either that or web crashes. Whatever the failure actions
// are, a new version that has upgraded the files must stay until the user decides. Only if it has had no visitor may it
// go back together with the files.
func (u *stackUser) failUpgrade(serving) {
	if !u.app.HasDatabase || u.app.IsSwarmFile { // Docker's failure action knows nothing of data
		return
	}

	sound, flaw := u.folder.DatabaseVersion+2, crashesWeb
	u.folder.DatabaseVersion = sound
	if u.app.FollowsTag || u.rng.IntN(2) == 0 {
		u.folder.DatabaseVersion, flaw = sound-1, works
	}

	if u.startDeploy(u.edit(flaw)).wait() == nil {
		u.world.failf("the deploy of release %d succeeds, although a service crashes", u.folder.Serial)
	}
	u.awaitCalm()

	switch u.rng.IntN(4) {
	case 0:
		<-u.startSettingColor(u.drawColor()).done
	case 1:
		u.mustRollBack()
	case 2:
		u.crashLeader(false)
	}
	u.awaitCalm()

	u.folder.DatabaseVersion = sound
	u.mustDeploy(u.edit(works))
}
