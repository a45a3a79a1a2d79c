package swarm

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// handChanges is what people do to a stack without its files, as in an incident.
var handChanges = []func(*stackUser, stackFields){
	(*stackUser).stopService,
	(*stackUser).scaleWeb,
	(*stackUser).closePort,
	(*stackUser).narrowAllowlist,
	(*stackUser).hotfixImage,
	(*stackUser).hotfixVariable,
	(*stackUser).hotfixLimit,
	func(u *stackUser, _ stackFields) { u.sendPassword("secret", "rotate", "--detach") },
}

// intervene changes the stack by hand, whatever the last step has left, and may then run commands that are about
// something else. The next step gets the changes that remain.
func (u *stackUser) intervene() {
	u.changeByHand()
	commands := []func(*stackUser){(*stackUser).setVariable, (*stackUser).rollBackByChoice, (*stackUser).failDeploy}
	switch {
	case u.app.FollowsTag:
		commands[2] = (*stackUser).updateImage
	case !u.app.IsSwarmFile:
		commands = append(commands, (*stackUser).pushToGit)
	}

	for range u.rng.IntN(3) {
		if !u.world.hasFailed() {
			drawOne(u.rng, commands...)(u)
			u.checkCalmStack()
		}
	}
}

// changeByHand makes some changes by hand, and waits for calm.
func (u *stackUser) changeByHand() {
	live := u.beginCommand().live
	if !live.hasService("web") {
		return
	}

	u.world.tracef("changes by hand, while %s runs", u.observe())
	for _, i := range u.rng.Perm(len(handChanges))[:1+u.rng.IntN(4)] {
		handChanges[i](u, live)
	}
	u.awaitCalm()
}

// updateByHand runs a command that changes one field, and records the value that the field then has.
func (u *stackUser) updateByHand(f field, kind changeKind, word string, args ...string) {
	before := readLiveFields(u.world.snapshot())[f]
	if err := u.run(args...); err != nil && !strings.Contains(err.Error(), "out of sequence") {
		u.world.failf("shoal %s: %v", strings.Join(args, " "), err)
	}

	if value := readLiveFields(u.world.snapshot())[f]; value != before {
		u.byHand[f] = handChange{kind, value, word}
	}
}

func (u *stackUser) updateService(f field, kind changeKind, word, flag string) {
	u.updateByHand(f, kind, word, "service", "update", "--detach", flag, stackName+"_"+f.service)
}

// drawService returns one of the named services that exist. One of them must.
func (u *stackUser) drawService(live stackFields, names ...string) string {
	return drawOne(u.rng, slices.DeleteFunc(names, func(name string) bool { return !live.hasService(name) })...)
}

func (u *stackUser) stopService(live stackFields) {
	service := u.drawService(live, "web", "worker1", "worker1", "worker2", "worker2")
	if service == "worker1" && u.app.Autoscales {
		service = "web"
	}

	args := drawOne(u.rng,
		[]string{"compose", "-p", stackName, "stop", service},
		[]string{"service", "scale", "--detach", stackName + "_" + service + "=0"})
	u.updateByHand(field{service, pathReplicas}, stopped, "stopped", args...)
}

func (u *stackUser) scaleWeb(stackFields) {
	count := fmt.Sprint(stackName, "_web=", u.app.Replicas+maxExtraReplicas+1)
	u.updateByHand(field{"web", pathReplicas}, scaled, "replicas", "service", "scale", "--detach", count)
}

func (u *stackUser) closePort(stackFields) {
	port := fmt.Sprint(adminPort)
	u.updateService(field{"web", pathPorts + port}, restricted, "ports", "--publish-rm="+port)
}

// narrowAllowlist gives web an IP allowlist that is a part of the file's.
func (u *stackUser) narrowAllowlist(stackFields) {
	u.updateService(field{"web", pathAllowlist}, restricted, "shoal.publish.from",
		"--label-add=shoal.publish.from=10.1.0.0/16")
}

// hotfixImage gives a service another build of the code that it has.
func (u *stackUser) hotfixImage(live stackFields) {
	// As in Docker, no `stack deploy` of the same tag would undo the hotfix, so no later release would run as a whole.
	if u.app.IsSwarmFile && u.app.FollowsTag {
		return
	}

	service := u.drawService(live, "web", "worker1", "worker2")
	if u.app.FollowsTag {
		service = "worker1" // if web left the tag, the workers would get new code without its pre-start hook
	}

	f := field{service, pathImage}
	build := parseCode(live[f]) + codesPerBuild*(1+u.rng.IntN(1000))
	u.updateService(f, hotfixed, "image", fmt.Sprint("--image=app:", build))
}

func (u *stackUser) hotfixVariable(live stackFields) {
	name := drawOne(u.rng, "MODE", "TINT", "DEBUG") // the file sets the first, COLOR the second, and nothing the third
	f := field{u.drawService(live, "web", "worker1", "worker2"), pathEnv + name}
	u.updateService(f, hotfixed, name, fmt.Sprint("--env-add=", name, "=hotfix-", u.rng.Uint32()))
}

func (u *stackUser) hotfixLimit(live stackFields) {
	f := field{u.drawService(live, "web", "worker1", "db", "pg"), pathMemory}
	u.updateService(f, hotfixed, "memory", fmt.Sprint("--limit-memory=", 100+u.rng.IntN(900), "M"))
}

// listStopped returns the services that the user has stopped, and that nothing has started since.
func (u *stackUser) listStopped() (names []string) {
	for f, c := range u.byHand {
		s, ok := u.world.snapshot().ServiceByName(stackName + "_" + f.service)
		if c.kind == stopped && ok && s.Replicas() == 0 {
			names = append(names, f.service)
		}
	}
	return names
}

// mayLackRelease reports whether the user has kept a server from running the live release.
func (u *stackUser) mayLackRelease() bool {
	s, ok := u.world.snapshot().ServiceByName(stackName + "_worker1")
	hasLeftTag := ok && u.app.FollowsTag && !strings.Contains(s.Spec.TaskTemplate.ContainerSpec.Image, ":latest")
	return hasLeftTag || len(u.listStopped()) > 0 || u.hasHotfixOfOtherCode()
}

// hasHotfixOfOtherCode reports whether a hotfix keeps a service on other code than the latest revision's. That happens
// if it was built from what a failed deploy had left.
func (u *stackUser) hasHotfixOfOtherCode() bool {
	state := u.readState()
	for f, c := range u.byHand {
		if f.path == pathImage && state.live[f] == c.value && parseCode(c.value) != parseCode(state.latestSpecs[f]) {
			return true
		}
	}
	return false
}

// withoutStopped returns what is served by the services that the user has not stopped.
func (u *stackUser) withoutStopped(s serving) serving {
	s.counts = maps.Clone(s.counts)
	for _, name := range u.listStopped() {
		delete(s.counts, name)
	}
	return s
}

// runChecked runs a command, waits for calm, and checks the specs and the output. A command that may fail, and does so
// without a new revision, must have changed nothing. runChecked reports whether the command has succeeded.
func (u *stackUser) runChecked(command stackCommand, mayFail bool, c commandLine) bool {
	before := u.beginCommand()
	in := u.start(c)
	err := in.wait()
	if err != nil && !mayFail {
		u.world.failf("shoal %s: %v", strings.Join(c.args, " "), err)
	}

	own := u.readState().latest.ID
	u.awaitCalm()
	switch {
	case !before.isCalm: // another command is changing the specs too
	case u.app.FollowsTag && u.readState().latest.ID != own: // a deploy after a restore has resumed the image updates
	case err == nil:
		u.checkCommand(command, before)
		u.checkPlan(command, in.output.String())
	case u.readState().latest.ID == before.latest.ID:
		u.checkNothingChanged("the refusal of "+string(command), before)
	}
	return err == nil
}

// setVariable runs `env set` or `env rm`.
func (u *stackUser) setVariable() {
	before, color := u.readState(), u.drawColor()
	args := []string{"env", "set", "-p", stackName, "COLOR=" + color}
	if before.lastLiveSpecs[field{"web", pathColor}] != noColor && u.rng.IntN(2) == 0 {
		args, color = []string{"env", "rm", "-p", stackName, "COLOR"}, noColor
	}
	if !u.runChecked(byVariable, !before.isLive(), commandLine{args: args}) {
		return
	}

	for _, c := range u.listRunning(appContainer.isServer) {
		if c.color != color {
			u.world.failf("after a change of COLOR to %q, %s has the value %q", color, c.task, c.color)
		}
	}
}

// rollBackByChoice runs `stack rollback`, with or without the flag that also takes restrictions back.
func (u *stackUser) rollBackByChoice() {
	if u.app.ProtectsData { // an earlier revision may have another volume, or newer code than the restored data
		u.mustDeploy(u.edit(works))
		u.mustDeploy(u.edit(works))
		u.changeByHand()
	}

	command, args := byRollback, []string{"stack", "rollback", "--wait", stackName}
	if u.rng.IntN(3) == 0 {
		command, args = byOpeningRollback, append(args, "--allow=restrictions")
	}

	u.runChecked(command, !u.hasRollbackTarget(), commandLine{args: args})
}

// hasRollbackTarget reports whether a revision before the latest has been live.
func (u *stackUser) hasRollbackTarget() bool {
	stack, ok := store.Get[*cluster.Stack](u.world.snapshot(), stackName)
	return ok && slices.ContainsFunc(stack.Outcomes, func(o cluster.Outcome) bool {
		return o.WasLive && o.ID != stack.Latest().ID
	})
}

func (u *stackUser) failDeploy() { u.deployFlawed(u.observe()) }

// updateImage moves the followed tag to sound code.
func (u *stackUser) updateImage() {
	before := u.beginCommand()
	u.pushTag(works)
	u.awaitCalm()

	switch after := u.readState(); {
	case after.latest.ID == before.latest.ID:
		u.checkNothingChanged("an image update that waits", before)
		u.mustDeploy(u.edit(works)) // or the update might come in the middle of the next command
	case after.isLive():
		u.checkCommand(byImageUpdate, before)
	}
}

// pushToGit has the leader deploy a commit over changes by hand. It must wait if a service is stopped.
func (u *stackUser) pushToGit() {
	u.followGit()
	u.changeByHand()

	before, isStopped := u.beginCommand(), len(u.listStopped()) > 0
	u.pushCommit(u.edit(works))
	time.Sleep(checkInterval)
	if isStopped {
		u.checkNothingChanged("a push to a stopped stack", before)
	} else {
		u.expectCommit()
		u.checkCommand(byGitPush, before)
	}

	u.mustRun("stack", "unfollow", stackName)
}
