package swarm

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// This file cuts a history into periods, and gathers what the rules ask about each.

// stackMemory is what the oracle remembers between steps.
type stackMemory struct {
	now period

	byHand map[field]handChange
	// outlasting has the restrictions by hand of removed services, which the services must get back.
	outlasting map[field]handChange
	// hasUnknownChanges means that the specs may differ from the revision in more than byHand.
	hasUnknownChanges bool
	hasHadHandChanges bool
	// earlierSpecs has what ran before each command and each automatic revision.
	earlierSpecs []stackFields
	// liveAs has what ran while each revision was live, by its ID.
	liveAs map[string]release
	// checkpoints has the numbers of the revisions before which a deploy has announced one.
	checkpoints map[int]bool
	// knowsFolderHasNoUndo means that a plan has said so of the host's folder, which it does only once.
	knowsFolderHasNoUndo bool
	// autoscaled has the replicas of worker1, by the ID of the service. The world's lock guards it.
	autoscaled map[string]uint64

	isWanted      bool // the stack has been deployed, and no person has removed it since
	lostHost      *host
	hasGoneBack   bool // after a way back, the next has no determined target
	hasBeenHarmed bool // something has happened that may raise an alert
	hasLeftFile   bool // in web's container
	servesConsole bool

	// lastWeb is the process in whose container the file was last looked for.
	lastWeb *appProcess

	// The step "remember" sets these.
	remembered      serving
	rememberedSpecs stackFields
	rememberedAt    time.Time
	startsSeen      int
}

// period is the time from one calm to the next. It has one step, or several of which the first run in the background.
type period struct {
	began time.Time
	// The first client, start and Git deployment of the period have these indexes.
	firstClient, firstStart, firstGitRun int

	state      stackState
	serving    serving
	wasServed  bool
	wasBlocked bool
	// mayBeDamaged means that a release has damaged the data, or that a failed one has reached it.
	mayBeDamaged bool

	hasFault      bool
	isAdvised     bool
	mayDeleteData bool         // a person has said so, or a disk is lost
	automatic     stackCommand // what the swarm is to do without a client, if anything
}

func newStackMemory() stackMemory {
	return stackMemory{
		byHand:      map[field]handChange{},
		outlasting:  map[field]handChange{},
		liveAs:      map[string]release{},
		checkpoints: map[int]bool{},
		autoscaled:  map[string]uint64{},
	}
}

// verdict holds what all rules ask about a period that has ended.
type verdict struct {
	period
	clients []*invocation
	// command is the period's client if nothing else has changed the stack meanwhile, and otherwise nil.
	command *invocation
	// printed is the output of all clients, and output the same in one line.
	printed, output string
	after           stackState
	// hasBadCode means that a program has started, or still runs, that cannot serve.
	hasBadCode bool
}

// ran reports whether one of the commands has run in the period.
func (v verdict) ran(commands ...string) bool {
	return slices.ContainsFunc(v.clients, func(in *invocation) bool { return in.is(commands...) })
}

// hasSucceeded reports whether the period's only command has.
func (v verdict) hasSucceeded() bool { return v.command != nil && v.command.err == nil }

func (v verdict) hasNewRevision() bool { return v.after.latest.ID != v.state.latest.ID }

// noteIntent notes what a person agrees to by giving a command.
func (u *stackUser) noteIntent(in *invocation) {
	if in.has("--dry-run") {
		return
	}

	u.memory.earlierSpecs = append(u.memory.earlierSpecs, readLiveFields(u.world.snapshot()))
	u.editData(func(d *appData) {
		switch {
		case in.is("stack rollback", "service rollback", "stack restore"):
			d.mayDowngrade = true
		case in.is("service update") && in.has("--image") && u.app.has(rollsBack): // the command warns of it
			d.mayDowngrade = true
		case in.isDeploy(), in.is("stack sync", "stack follow"):
			clear(d.hasDeleted)
			fallthrough
		case in.is("env"):
			d.mayDowngrade = false
		case in.is("volume restore", "volume recover", "volume forget"):
			d.mayBeOlder = true
		}
	})

	isDown := in.is("compose down") && in.has("--volumes")
	isPruned := in.is("volume prune") || (in.is("system prune") && in.has("--volumes"))
	hasStack := u.findLatestRevision().ID != ""
	if isDown || isPruned || in.is("volume rm", "volume forget") {
		u.memory.now.mayDeleteData = true
	}
	if isDown || in.is("volume rm", "volume forget") || (u.memory.now.mayDeleteData && !hasStack) {
		u.agreeToStartEmpty()
	}
	if in.has("--undo") {
		u.agreeToReplacedRows()
	}

	if in.is("service rollback") {
		for _, p := range u.listStarted() {
			u.excuseCode(p.code)
		}
	}
	if u.folder.Volume != "data" || u.memory.now.state.hasOtherVolume() {
		u.editData(func(d *appData) { d.mayBeOlder = true })
	}
}

var liveLine = regexp.MustCompile(`Revision \d+ is live`)

// checkExit checks a command at the moment of its exit.
func (u *stackUser) checkExit(in *invocation) {
	switch {
	case in.took >= commandLimit && (in.is("node") || !u.isBlocked()): // a command on nodes drains them itself
		u.reportf(ruleEnds, "shoal %s has not ended after %s", strings.Join(in.args, " "), commandLimit)
	case in.err != nil || !in.isDeploy() || in.has("--detach"):
	case !u.isSound(in.release) && !u.traitOf(in.release.Code).breaksPages(): // its route may have failed before
		u.reportf(ruleRelease, "the deploy of release %d succeeds, although it cannot work", in.release.Serial)
	case !u.hasRunSince(in.release.Serial, in.began):
		u.reportf(ruleRelease, "the deploy of release %d succeeds, but %s runs", in.release.Serial, u.observe())
	case liveLine.MatchString(in.printed()):
		said := in.revisionThen + liveLine.FindString(in.printed()) // a new stack counts from 1 again
		if other, _ := u.calledLive.LoadOrStore(said, in.release.Serial); other != in.release.Serial {
			u.reportf(ruleRelease, "one revision is called live for the releases %d and %d", other, in.release.Serial)
		}
	}
}

// isBlocked reports whether the swarm lacks something that it needs to finish its work.
func (u *stackUser) isBlocked() bool {
	snap := u.world.snapshot()
	for n := range store.List[*cluster.Node](snap) {
		if n.Status.State != swarm.NodeStateReady || n.Spec.Availability == swarm.NodeAvailabilityDrain {
			return true
		}
	}

	isFull := u.world.hosts[0].diskUsed.Load() >= 90
	return isFull || u.folder.IsTooBig || u.refusesStarts.Load()
}

// awaitCalm waits until the swarm has finished what it was told.
func (u *stackUser) awaitCalm() {
	const calmPeriod = 7 * time.Second // longer than a restart's delay

	began, calmSince := time.Now(), time.Now()
	for seen := ""; time.Since(calmSince) < calmPeriod && !u.isVoid(); time.Sleep(time.Second) {
		work, now := findWork(u.world.snapshot()), u.observe().String()
		if work != "" || now != seen {
			calmSince, seen = time.Now(), now
		}

		isOut := u.memory.lostHost != nil || !slices.ContainsFunc(u.world.hosts, isPoweredOff)
		switch waited := time.Since(began); {
		case waited > userPatience/2 && isOut && u.isBlocked():
			return
		case waited > commandLimit:
			u.reportf(ruleEnds, "the swarm is not calm after %s: %s; %s runs", commandLimit, work, now)
		}
	}
}

func isPoweredOff(h *host) bool { return h.daemon() == nil }

// findWork returns what the swarm is still working on, or "".
func findWork(snap *store.Snapshot) string {
	if s, ok := store.Get[*cluster.Stack](snap, stackName); ok && s.IsRollingOut() {
		return fmt.Sprintf("revision %d is %s", s.Latest().Number, s.Latest().State)
	}

	for n := range store.List[*cluster.Node](snap) {
		if n.Status.State != swarm.NodeStateReady {
			return fmt.Sprintf("node %s is %s", n.Description.Hostname, n.Status.State)
		}
	}

	for _, s := range snap.StackServices(stackName) {
		status := cmp.Or(s.UpdateStatus, &swarm.UpdateStatus{})
		if status.State == swarm.UpdateStateUpdating || status.State == swarm.UpdateStateRollbackStarted {
			return fmt.Sprintf("service %s: %s", s.Spec.Name, status.Message)
		}
	}
	return ""
}

// judge checks all rules on the period that has ended, and begins the next.
func (u *stackUser) judge() {
	v := u.readVerdict()
	u.notePassword(v)

	u.checkHandChanges(v)
	isHarmed := v.hasFault || v.hasBadCode || u.isBlocked() || u.isOutagePlanned() || v.ran("pause")
	u.memory.hasBeenHarmed = u.memory.hasBeenHarmed || isHarmed

	u.checkRelease(v)
	u.checkWayBack(v)
	u.checkRefusal(v)
	u.checkPort(v)
	u.checkRecovery(v)
	u.checkWarningOfDowngrade(v)
	u.checkRequests(v)
	u.checkStandby(v)
	u.checkStatus(v)
	u.checkExposure(v)
	u.checkAdvice(v, u.checkWrites(v))
	u.checkContainerFiles(v)
	u.noteCheckpoints(v)

	next := period{
		began:       time.Now(),
		firstClient: len(u.clients),
		firstStart:  len(u.listStarted()),
		firstGitRun: len(u.git.listRuns()),
		state:       u.readState(),
		serving:     u.observe(),
		wasServed:   u.visitors.areServed() && !u.isFailing(),
		wasBlocked:  u.isBlocked(),
	}
	servers := u.listStarted()
	u.editData(func(d *appData) {
		for _, p := range servers {
			if v.after.isLive() && p.isAlive() {
				d.wasLive[program{p.version, p.color}], d.isSuspect = true, false
			}
		}
		next.mayBeDamaged = d.isDamaged || d.isSuspect
	})
	u.memory.now = next
}

func (u *stackUser) readVerdict() verdict {
	v := verdict{period: u.memory.now, after: u.readState()}
	v.clients = u.clients[v.firstClient:]
	v.hasFault = v.hasFault || v.ran("node reboot")

	gitRuns := u.git.listRuns()[v.firstGitRun:]
	for _, in := range slices.Concat(v.clients, gitRuns) {
		v.printed += in.printed()
	}
	v.output = joinLines(v.printed)

	isAlone := len(v.clients) == 1 && len(gitRuns) == 0 && !v.hasFault && v.automatic == "" && v.state.isCalm
	if isAlone && !v.clients[0].isCutOff && v.clients[0].revisionThen == v.after.latest.ID {
		v.command = v.clients[0]
	}

	for i, p := range u.listStarted() {
		isBad := p.isDoomed.Load() || (p.service == "web" && (p.trait == failsRequests || p.trait.breaksPages()))
		v.hasBadCode = v.hasBadCode || (isBad && (i >= v.firstStart || p.isAlive()))
	}

	// The checkpoint of a removed stack has no services, as the plan of going back to it says.
	wasRemoved := v.ran("compose down", "stack rm") || strings.Contains(v.output, stackName+"_web (removed)")
	u.memory.isWanted = v.after.live.hasService("web") || (u.memory.isWanted && !wasRemoved)
	return v
}

// isFailing reports whether the latest program of a service cannot serve, even if it has just answered a request.
func (u *stackUser) isFailing() bool {
	hasLater := map[string]bool{}
	for _, p := range slices.Backward(u.listStarted()) {
		if p.isDoomed.Load() && !hasLater[p.service] && !u.observe().isWhole() {
			return true
		}
		hasLater[p.service] = hasLater[p.service] || !p.endsByItself()
	}
	return false
}

// notePassword follows what the servers' password must be. As the manual says, the user changes it in the database too.
func (u *stackUser) notePassword(v verdict) {
	database := u.findWriter(rowsPath)
	for _, in := range v.clients {
		switch {
		case in.is("secret rotate") && !in.has("--dry-run") && in.role == asAdmin:
			data, _ := os.ReadFile(in.args[len(in.args)-1]) // no server has the empty password
			u.password = string(data)
			if in.err != nil || database == nil {
				u.password = ""
			}
			if database != nil && u.password != "" {
				database.write(rowsPath, "password", u.password)
			}
		case in.restoresStack() && in == v.command && in.err == nil && database != nil && u.password != "":
			ofData := cmp.Or(database.read(rowsPath, "password"), firstPassword)
			if !u.app.has(dataOnHost) { // which does not go back
				u.checkPassword(ofData)
			}
			if ofData != u.password { // a later deploy may give the servers the rotated one again
				u.password = ""
			}
		case in.restoresStack(), in.is("volume restore", "volume recover", "service rollback"),
			in.is("compose down", "stack rm"):
			u.password = ""
		}
	}
}
