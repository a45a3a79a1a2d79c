package swarm

import (
	"fmt"
	"slices"
	"strings"
)

// drawColor returns a new value for the variable COLOR, which the application's containers have as a label.
func (u *stackUser) drawColor() string { return fmt.Sprint("color-", u.rng.Uint32()) }

func (u *stackUser) startSettingColor(color string) *invocation {
	return u.start(commandLine{args: []string{"env", "set", "-p", stackName, "COLOR=" + color}})
}

// checkColor checks that the swarm stores one of the values, and that all servers run with the stored value.
func (u *stackUser) checkColor(event string, allowed ...string) {
	get := u.start(commandLine{args: []string{"env", "get", "-p", stackName, "COLOR"}})
	err := get.wait()
	stored := strings.TrimSpace(get.output.String())
	if err != nil || !slices.Contains(allowed, stored) {
		u.world.failf("after %s, the swarm stores %q (%v); want one of %q", event, stored, err, allowed)
	}

	for _, c := range u.listRunning(appContainer.isServer) {
		if c.color != stored {
			u.world.failf("after %s, %s has the value %q; want the stored %q", event, c.task, c.color, stored)
		}
	}
}

// changeVariable sets a variable, which must change nothing else, and must outlast what happens next.
func (u *stackUser) changeVariable(serving) {
	before, color := u.mustDeploy(u.edit(works)), u.drawColor()
	if err := u.startSettingColor(color).wait(); err != nil {
		u.world.failf("env set fails: %v", err)
	}
	u.expectUnchanged(before, "env set")
	u.checkColor("env set", color)

	switch u.rng.IntN(3) {
	case 0:
		u.mustRollBack()
		u.checkColor("a rollback", color)
	case 1:
		u.deployFlawed(before)
		u.checkColor("a failed release", color)
	case 2:
		next := u.drawColor()
		set := u.startSettingColor(next)
		u.pause()
		u.crashLeader(false)

		allowed := []string{next}
		if set.wait() != nil {
			allowed = append(allowed, color)
		}
		u.expectUnchanged(before, "env set with a lost leader")
		u.checkColor("env set with a lost leader", allowed...)
	}
}

// protectStack checks that a protected stack refuses losses and its removal, also under a new leader, and that it
// still takes an ordinary release.
func (u *stackUser) protectStack(serving) {
	u.mustDeploy(u.edit(works))
	u.mustRun("stack", "protect", stackName)

	next := u.folder
	next.Tuning++
	u.folder = u.addRelease(next)
	before := u.mustDeploy(u.folder)
	if u.rng.IntN(2) == 0 {
		u.crashLeader(false)
		u.awaitCalm()
	}

	wantRefusal := func(what string, err error, cause string) {
		if err == nil || !strings.Contains(err.Error(), cause) {
			u.world.failf("%s of a protected stack ends with %v; want a refusal with %q", what, err, cause)
		}
		u.expectUnchanged(before, "a refused "+what)
	}

	wantRefusal("removal", u.run("stack", "rm", stackName), "protected")
	if u.app.HasDatabase {
		next.Volume = "date"
		wantRefusal("change of the volume", u.startDeploy(u.addRelease(next)).wait(), "--allow data")
	}

	u.mustRun("stack", "unprotect", stackName)
}
