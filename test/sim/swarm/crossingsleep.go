package swarm

import (
	"context"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
)

// sleepEffect is a cell of the column "asleep". In each cell the stack is asleep again afterwards, without an alert.
// The next request then starts db and web, in that order, and gets the right version and rows.
type sleepEffect int

const (
	wakesIt sleepEffect = iota + 1
	startsNothing
)

var sleepEffects = map[string]sleepEffect{
	"a good deploy":       wakesIt,
	"a bad deploy":        wakesIt,
	"an unchanged deploy": wakesIt,
	"env set":             wakesIt,
	"service rollback":    wakesIt,
	"stack rollback":      wakesIt,
	"rollback with data":  wakesIt,
	"stack restore":       wakesIt,
	"volume restore":      wakesIt,
	"Git":                 wakesIt,
	"an image update":     wakesIt,
	"a rotation":          wakesIt,
	"canaries":            wakesIt,
	"autoscaling":         startsNothing,
	"a schedule":          wakesIt,
	"service run":         wakesIt,
	"a backup":            startsNothing,
	"a dump hook":         wakesIt,
	"a move":              startsNothing,
	"a failover":          startsNothing,
	"the disk's cleanup":  startsNothing,
	"a reboot":            startsNothing,
	"a lost leader":       startsNothing,
}

func addSleep(file mapping) {
	for _, service := range []string{"web", "db"} {
		setKey(file, "services/"+service+"/deploy/labels/"+cluster.LabelSleepAfter, cluster.MinSleepAfter.String())
	}
}

func asleep() siteState {
	return siteState{
		name:       "asleep",
		editFile:   addSleep,
		cross:      (*site).crossAsleep,
		checkRoles: (*site).checkSleepRoles,
	}
}

func (s *site) crossAsleep(event siteEvent) {
	s.waitForSleep()
	s.takeStarts()

	s.check(event.run(s))
	s.waitForSleep()
	switch started, want := s.takeStarts(), sleepEffects[event.name]; {
	case want == 0:
		s.world.failf("the event has no cell in sleepEffects")
	case want == startsNothing && len(started) > 0:
		s.world.failf("the event has started %v, want nothing", started)
	case want == wakesIt && !slices.Contains(started, databaseService):
		s.world.failf("the event has started %v, want the stack to wake", started)
	}

	s.wantPage("the request that wakes the stack", newVisit())
	if got := s.takeStarts(); !slices.Equal(slices.Compact(got), []string{databaseService, webService}) {
		s.world.failf("the request has started %v, want db and then web", got)
	}
	if !event.breaksRequests {
		s.wantNoAlertOnServices()
	}
}

// waitForSleep waits until nothing of the stack runs, and each replica has a task that waits.
func (s *site) waitForSleep() {
	s.waitUntil(3*time.Minute, "the stack is asleep", func() bool {
		snap := s.world.snapshot()
		isAsleep := func(name string) bool {
			svc, exists := snap.ServiceByName(name)
			return exists && svc.IsAsleep() && s.findRunning(name) == nil
		}
		return isAsleep(webService) && isAsleep(databaseService)
	})
	time.Sleep(2 * time.Second)
}

func (s *site) checkSleepRoles() {
	const otherOperator cluster.Grant = "operator:blog"
	wantRefusal := func(role cluster.Grant, command string) {
		if s.try(role, append(strings.Fields(command), stackName)...) == nil {
			s.world.failf("the role %s may run %s", role, command)
		}
	}

	s.wantPage("at first", newVisit())
	before := s.findRunning(webService)
	wantRefusal(asViewer, "stack sleep")
	wantRefusal(otherOperator, "stack sleep")

	s.operator("stack", "sleep", "--dry-run", stackName)
	if s.findRunning(webService) == nil {
		s.world.failf("a refused command or a dry run has put the stack to sleep")
	}
	s.operator("stack", "sleep", stackName)
	s.takeStarts()

	if got := s.outputOf(asViewer, "status", stackName); !strings.Contains(got, "The stack is asleep") {
		s.world.failf("status does not say that the stack is asleep:\n%s", got)
	}
	wantRefusal(asViewer, "stack wake")
	wantRefusal(otherOperator, "stack wake")
	wantRefusal(asOperator, "stack wake --force")
	s.operator("stack", "wake", "--dry-run", stackName)
	if time.Sleep(5 * time.Second); len(s.takeStarts()) > 0 {
		s.world.failf("a refused command or a dry run has woken the stack")
	}

	s.operator("stack", "wake", stackName)
	if s.findRunning(webService) != before {
		s.world.failf("web does not run on its node %s after stack wake", before.name)
	}
}

// fallingAsleep is the column in which visitors come at any moment. No request may fail that an ordinary site would
// have answered.
func fallingAsleep() siteState {
	cross := func(s *site, event siteEvent) { s.runAmongVisitors(rand.New(rand.NewPCG(1, 0)), event) }
	return siteState{name: "falling asleep", editFile: addSleep, cross: cross}
}

// CheckRandomSleep lets random events happen to a stack, while it falls asleep and visitors wake it.
func CheckRandomSleep(t *testing.T, client Client, seed uint64) {
	// The others need a particular file or history.
	repeatable := []string{
		"a good deploy", "env set", "a rotation", "service run", "a backup", "a move", "a lost leader", "a bad deploy",
	}
	all := slices.DeleteFunc(listSiteEvents(), func(e siteEvent) bool { return !slices.Contains(repeatable, e.name) })

	rng := rand.New(rand.NewPCG(seed, 0))
	runSite(t, client, fallingAsleep(), siteEvent{}, func(s *site) {
		for i := 0; i < 5 && !s.world.hasFailed(); i++ {
			s.runAmongVisitors(rng, drawOne(rng, all...))
		}
	})
}

// runAmongVisitors begins the event at about the moment at which the stack falls asleep.
func (s *site) runAmongVisitors(rng *rand.Rand, event siteEvent) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	naps := s.watchNaps()

	s.waitUntil(3*time.Minute, "the stack begins to fall asleep", func() bool { return len(naps) > 0 })
	time.Sleep(drawDelay(rng))

	var visitor sync.WaitGroup
	visitorRNG := rand.New(rand.NewPCG(rng.Uint64(), 0))
	visitor.Go(func() { s.visitEachNap(ctx, visitorRNG, naps, event.breaksRequests) })

	s.world.tracef("the event is %s", event.name)
	s.check(event.run(s))
	time.Sleep(45 * time.Second)
	cancel()
	visitor.Wait()

	s.wantPage("after "+event.name, newVisit())
}

// watchNaps returns a channel that gets a value whenever web begins to settle.
func (s *site) watchNaps() <-chan struct{} {
	naps := make(chan struct{}, 1)
	var last uint64
	note := func(snap *store.Snapshot) {
		web, exists := snap.ServiceByName(webService)
		if exists && web.Sleep.IsDormant() && !web.Sleep.Is(sleep.Waking) && web.Sleep.Nap != last {
			last = web.Sleep.Nap
			select {
			case naps <- struct{}{}:
			default:
			}
		}
	}

	s.world.mu.Lock()
	defer s.world.mu.Unlock()

	s.world.onCommit = note
	note(s.world.audit.Snapshot())
	return naps
}

// drawDelay returns a time from a millisecond to eight seconds. Each order of magnitude is equally likely, so that it
// falls between any two steps of falling asleep.
func drawDelay(rng *rand.Rand) time.Duration {
	return time.Duration(rng.Int64N(int64(time.Millisecond << rng.IntN(14))))
}

// visitEachNap sends a request to one of the edges at some time after each nap has begun, until ctx is done.
func (s *site) visitEachNap(ctx context.Context, rng *rand.Rand, naps <-chan struct{}, mayFail bool) {
	for {
		select {
		case <-naps:
		case <-ctx.Done():
			return
		}

		time.Sleep(drawDelay(rng))
		w := s.send(rng.IntN(len(s.world.hosts)), newVisit())
		s.world.tracef("  a visitor gets %d", w.Code)
		if w.Code != http.StatusOK && !mayFail {
			s.world.failf("a visitor has got %d %s", w.Code, strings.TrimSpace(w.Body.String()))
		}
	}
}
