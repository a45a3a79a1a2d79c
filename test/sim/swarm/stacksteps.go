package swarm

import (
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// stackSteps is what can happen to a stack. A step gets what is served before it, and ends in calm.
var stackSteps = map[string]func(*stackUser, serving){
	"deploy":           (*stackUser).deploySound,
	"bad deploy":       (*stackUser).deployFlawed,
	"bad upgrade":      (*stackUser).failUpgrade,
	"too big":          (*stackUser).deployTooBig,
	"unchanged":        (*stackUser).deployUnchanged,
	"retry":            (*stackUser).retryMigration,
	"rollback":         (*stackUser).deployAndRollBack,
	"early rollback":   (*stackUser).rollBackMeanwhile,
	"two clients":      (*stackUser).deployTwice,
	"killed client":    (*stackUser).killClient,
	"lost leader":      (*stackUser).loseLeader,
	"full disks":       (*stackUser).fillDisks,
	"rotation":         (*stackUser).rotateSecret,
	"stock update":     (*stackUser).forceUpdate,
	"preview":          (*stackUser).tryPreview,
	"variable":         (*stackUser).changeVariable,
	"protection":       (*stackUser).protectStack,
	"meddling":         (*stackUser).meddle,
	"removal":          (*stackUser).removeMeanwhile,
	"failure, and use": (*stackUser).useAfterFailure,
}

func (u *stackUser) drawSound() trait {
	return drawOne(u.rng, works, works, migratesSlowly, failsItsRuns)
}

func (u *stackUser) drawFlaw() trait {
	if u.app.Migration == "" {
		return drawOne(u.rng, crashesWeb, crashesWorker)
	}
	return drawOne(u.rng, crashesWeb, crashesWorker, failsMigration, failsMigrationLate)
}

func (u *stackUser) drawTrait() trait { return drawOne(u.rng, u.drawSound(), u.drawFlaw()) }

// pause lets a release get to any of its stages, with a bias for the earliest.
func (u *stackUser) pause() {
	limit := drawOne(u.rng, 500*time.Millisecond, 5*time.Second, 30*time.Second)
	time.Sleep(time.Duration(u.rng.Int64N(int64(limit))))
}

// edit returns a new release. It has new code with the trait, unless that comes by a tag.
func (u *stackUser) edit(t trait) release {
	r := u.folder
	if !u.app.FollowsTag {
		r.Code = u.pushCode(t)
	}

	switch u.rng.IntN(8) {
	case 0, 1:
		r.Workers = 1 + u.rng.IntN(3)
	case 2, 3:
		r.Port++
	case 4:
		r.Tuning++
	case 5:
		r.Database = drawOne(u.rng, "db", "pg")
	case 6:
		r.ExtraReplicas = maxExtraReplicas - r.ExtraReplicas
	}

	u.folder = u.addRelease(r)
	return u.folder
}

// pushTag moves the followed tag to new code, and waits for the swarm's next check.
func (u *stackUser) pushTag(t trait) int {
	code := u.pushCode(t)
	u.world.tracef("  push of code %d, which %s", code, t)
	time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute + time.Second)))
	return code
}

// mustDeploy deploys a sound release, which must go live whatever has happened before.
func (u *stackUser) mustDeploy(r release) serving {
	u.isStuck = false

	// The deploy ends a pause of the image updates, which then take whatever the tag has. The user sees to it that this
	// is sound code, and waits for it.
	resumesUpdates := u.hasPausedImageUpdates()
	if resumesUpdates {
		u.pushCode(works)
	}
	u.runChecked(byDeploy, false, u.prepareDeploy(r))
	if resumesUpdates {
		time.Sleep(checkInterval)
		u.awaitCalm()
	}

	now := u.observe()
	if now.whole.Serial != r.Serial || !u.app.FollowsTag && now.whole.Code != r.Code {
		u.world.failf("after the deploy of release %d, %s runs", r.Serial, now)
	}

	u.checkPassword(u.password)
	return now
}

// hasPausedImageUpdates reports whether a restore or a stopped service keeps the stack from following its tag.
func (u *stackUser) hasPausedImageUpdates() bool {
	stack, exists := store.Get[*cluster.Stack](u.world.snapshot(), stackName)
	return u.app.FollowsTag && exists && (stack.PausesImageUpdates || len(u.listStopped()) > 0)
}

// expectUnchanged waits for calm, and checks that each service runs the versions that it did.
func (u *stackUser) expectUnchanged(before serving, event string) {
	if now := u.awaitCalm(); now.String() != u.withoutStopped(before).String() {
		u.world.failf("after %s, %s runs; want still %s", event, now, before)
	}
}

// expectAllOrNothing waits for calm, and checks that one of the releases runs, or else what ran before.
func (u *stackUser) expectAllOrNothing(before serving, releases ...release) {
	now := u.awaitCalm()
	runs := func(r release) bool { return r.Serial == now.whole.Serial }
	if !slices.ContainsFunc(releases, runs) && now.String() != before.String() {
		u.world.failf("%s runs; want all of one of %+v, or still %s", now, releases, before)
	}
}

func (u *stackUser) deploySound(serving) {
	u.mustDeploy(u.edit(u.drawSound()))
	if !u.app.FollowsTag {
		return
	}

	code := u.pushTag(u.drawSound())
	if now := u.awaitCalm(); now.whole.Code != code {
		u.world.failf("after the push of the sound code %d, %s runs", code, now)
	}
}

func (u *stackUser) deployFlawed(before serving) { u.releaseFlaw(before, u.drawFlaw()) }

// releaseFlaw releases code that fails, and checks that no more of it stays than the stack's settings allow.
func (u *stackUser) releaseFlaw(before serving, flaw trait) {
	if u.app.FollowsTag {
		before = u.mustDeploy(u.folder) // or the check might be left to a later step
	}

	state := u.beginCommand()
	if u.app.FollowsTag {
		u.pushTag(flaw)
	} else if u.startDeploy(u.edit(flaw)).wait() == nil {
		u.world.failf("the deploy of release %d succeeds, although it %s", u.folder.Serial, flaw)
	}

	failsEarly := flaw.breaksMigration() || flaw == crashesWeb && u.app.HasCanary
	goesBack := u.app.FailureAction != "pause" || u.app.FollowsTag
	if before.isWhole() && !u.app.IsSwarmFile && (failsEarly || goesBack) {
		u.expectUnchanged(before, "a release that "+string(flaw))
	} else {
		u.awaitCalm()
	}

	if goesBack && !u.app.IsSwarmFile && state.isLive() {
		u.checkCommand(byAutomaticRollback, state)
	}
}

// useAfterFailure checks that daily work neither resumes a failed release nor makes it one to go back to.
func (u *stackUser) useAfterFailure(before serving) {
	u.deployFlawed(before)
	u.rotateSecret(u.observe())
	u.forceUpdate(u.observe())
	u.mustDeploy(u.edit(works))
	u.mustRollBack()
}

func (u *stackUser) deployTooBig(before serving) {
	r := u.edit(works)
	r.IsTooBig, u.isStuck = true, true
	if u.startDeploy(u.addRelease(r)).wait() == nil {
		u.world.failf("a deploy succeeds for which no node has room")
	}

	// The release may ask for fewer replicas than an earlier release, or a user, has given web.
	least := min(before.countContainers("web"), u.app.Replicas+r.ExtraReplicas)
	if now := u.observe(); now.countContainers("web") < least {
		u.world.failf("web has lost tasks to a release without room: %v, were %v", now.counts, before.counts)
	}

	u.mustDeploy(u.edit(works))
}

func (u *stackUser) deployUnchanged(serving) {
	u.mustDeploy(u.edit(works))
	if u.app.Autoscales {
		time.Sleep(time.Minute) // until it has its most replicas
	}

	starts := u.countStarts()
	u.mustDeploy(u.folder)
	u.crashLeader(false)
	u.awaitCalm()
	if n := u.countStarts() - starts; n > 0 {
		u.world.failf("an unchanged folder and a manager's restart have started %d containers", n)
	}
}

// retryMigration follows the advice to deploy again.
func (u *stackUser) retryMigration(before serving) {
	if u.app.Migration == "" || u.app.FollowsTag {
		return
	}

	u.releaseFlaw(before, drawOne(u.rng, failsMigration, failsMigrationLate))
	u.mendCode(u.folder.Code)
	u.mustDeploy(u.folder)
}

// mustRollBack rolls the stack back, which must lead to a whole release.
func (u *stackUser) mustRollBack() serving {
	u.runChecked(byRollback, false, commandLine{args: []string{"stack", "rollback", "--wait", stackName}})
	now := u.observe()
	if !now.isWhole() && !u.mayLackRelease() {
		u.world.failf("after a rollback, %s runs", now)
	}

	u.checkPassword(u.password)
	return now
}

func (u *stackUser) deployAndRollBack(serving) {
	good := u.mustDeploy(u.edit(u.drawSound()))
	failures := u.rng.IntN(3)
	if failures == 0 || u.app.FollowsTag {
		u.mustDeploy(u.edit(u.drawSound()))
	} else {
		for range failures {
			u.deployFlawed(u.observe())
		}
	}

	if now := u.mustRollBack(); now.whole != good.whole {
		u.world.failf("a rollback leads to %s, want %s", now, good)
	}
}

func (u *stackUser) rollBackMeanwhile(serving) {
	deploy := u.startDeploy(u.edit(u.drawTrait()))
	time.Sleep(time.Second) // until it is submitted
	u.pause()
	u.mustRollBack()
	<-deploy.done
}

func (u *stackUser) deployTwice(before serving) {
	first, second := u.edit(u.drawTrait()), u.edit(u.drawSound())
	deploy := u.startDeploy(first)
	began := time.Now()
	u.pause()
	if time.Since(began) > time.Second { // the first is submitted, so the second must win
		u.mustDeploy(second)
		<-deploy.done
		return
	}

	<-u.startDeploy(second).done
	<-deploy.done
	if u.traitOf(first.Code).isSound() {
		u.expectAllOrNothing(before, first, second)
	}
	u.awaitCalm()
}

func (u *stackUser) killClient(before serving) {
	command := u.prepareDeploy(u.edit(u.drawSound()))
	command.diesAt = 1 + u.rng.Int64N(drawOne[int64](u.rng, 20, 80))
	<-u.start(command).done
	u.expectAllOrNothing(before, u.folder)
}

// crashLeader kills the leader's daemon, for too short a time to move its tasks, or cuts its power for longer.
func (u *stackUser) crashLeader(powerLoss bool) {
	downtime := 2 * time.Second
	if powerLoss {
		downtime = 20 * time.Second
	}

	if h := u.world.leader(); h != nil {
		u.world.tracef("  the leader %s dies; power loss: %v", h.name, powerLoss)
		u.world.downFor(downtime, powerLoss, h)
	}
}

func (u *stackUser) loseLeader(before serving) {
	deploy := u.startDeploy(u.edit(u.drawSound()))
	u.pause()
	powerLoss := u.rng.IntN(3) == 0
	u.crashLeader(powerLoss)
	<-deploy.done

	if powerLoss { // a step or a task that was lost may fail the release
		u.awaitCalm()
		u.mustDeploy(u.folder)
		return
	}
	u.expectAllOrNothing(before, u.folder)
}

func (u *stackUser) setDiskUsage(percent int32) {
	for _, h := range u.world.hosts {
		h.diskUsed.Store(percent)
	}
}

// nearlyFillDisks leaves no node that takes new tasks.
func (u *stackUser) nearlyFillDisks() {
	u.setDiskUsage(93)
	time.Sleep(65 * time.Second) // until the nodes have noticed
}

// fillDisks deploys while all disks are nearly full. The release may wait for room, but no service may be down for it.
func (u *stackUser) fillDisks(before serving) {
	u.nearlyFillDisks()
	deploy := u.startDeploy(u.edit(works))
	time.Sleep(30 * time.Second)

	down := slices.DeleteFunc(u.folder.listServers(), func(s string) bool { return before.counts[s] == nil })
	for range 10 {
		now := u.observe()
		down = slices.DeleteFunc(down, func(s string) bool { return now.counts[s] != nil })
		time.Sleep(time.Second)
	}
	if len(down) > 0 {
		u.world.failf("a deploy onto full disks has taken down %v", down)
	}

	u.setDiskUsage(0)
	time.Sleep(25 * time.Second)
	<-deploy.done
	time.Sleep(40 * time.Second)
	u.expectAllOrNothing(before, u.folder)
}

// sendPassword gives the secret a new value, by `secret create` or `secret rotate`.
func (u *stackUser) sendPassword(command ...string) {
	u.password = fmt.Sprint("password-", u.rng.Uint32())
	u.mustRun(append(command, "password", u.writeFile("password", []byte(u.password)))...)
}

func (u *stackUser) rotateSecret(before serving) {
	u.sendPassword("secret", "rotate", "--detach")
	u.expectUnchanged(before, "a rotation")
}

func (u *stackUser) forceUpdate(before serving) {
	u.mustRun("service", "update", "--detach", "--force", stackName+"_worker1")

	// A paused service has the failed spec, and so has one that was updated side by side with the one that failed.
	hasLiveSpec := before.isWhole() && u.app.FailureAction != "pause" && !u.app.IsSwarmFile
	if now := u.awaitCalm(); hasLiveSpec && now.whole != before.whole {
		u.world.failf("after a forced update, %s runs; want still %s", now, before)
	}
}

// meddle runs another command during a release. Either may fail, but the order must hold, and the verdict be true.
func (u *stackUser) meddle(serving) {
	deploy := u.startDeploy(u.edit(u.drawTrait()))
	u.pause()

	service := stackName + "_" + drawOne(u.rng, "web", "worker1", "migrate")
	switch u.rng.IntN(4) {
	case 0:
		u.sendPassword("secret", "rotate", "--detach")
	case 1:
		_ = u.run("service", "update", "--detach", "--force", service)
	case 2:
		_ = u.run("volume", "move", stackName+"_"+u.folder.Volume, drawOne(u.rng, u.world.hosts...).name)
	case 3:
		if s, ok := u.world.snapshot().ServiceByName(service); ok && s.PreviousSpec != nil {
			u.excuseCode(parseCode(s.PreviousSpec.TaskTemplate.ContainerSpec.Image))
		}
		_ = u.run("service", "rollback", "--detach", service)
	}

	<-deploy.done
	u.awaitCalm()
	u.mustDeploy(u.edit(works))
}

func (u *stackUser) removeMeanwhile(serving) {
	deploy := u.startDeploy(u.edit(u.drawSound()))
	time.Sleep(time.Second) // until it is submitted
	u.pause()
	u.mustRun("stack", "rm", "--wait", stackName)
	<-deploy.done
	u.expectUnchanged(serving{}, "the stack's removal")

	u.revisions.Clear()
	u.pushCode(works) // a new stack knows of no rejected image
	u.mustDeploy(u.edit(works))
}
