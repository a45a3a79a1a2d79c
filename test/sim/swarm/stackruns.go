package swarm

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/node"
	"shoal.dev/shoal/internal/volume/restic"
)

// stepsPerStack is how many steps a seed takes.
const stepsPerStack = 6

// CheckRandomStack draws a stack from all features, and has the client take it through random steps.
func CheckRandomStack(t *testing.T, client Client, seed uint64) {
	app := drawApplication(rand.New(rand.NewPCG(seed, 0)))
	runStack(t, client, seed, app, func(u *stackUser) { u.takeSteps(stackSteps, stepsPerStack) })
}

// CheckRandomStackWithData is like [CheckRandomStack], but most of its steps put the stack's data at risk.
func CheckRandomStackWithData(t *testing.T, client Client, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 0))
	app := drawApplication(rng)
	app.HasDatabase, app.ProtectsData, app.IsSwarmFile = true, true, false
	app.HasReplicas = rng.IntN(3) > 0
	app.FailsOver = app.HasReplicas && rng.IntN(2) == 0

	count := uint64(stepsPerStack)
	if testing.Short() {
		count = 1
	}
	runStack(t, client, seed, app, func(u *stackUser) { u.takeSteps(stackDataSteps, count) })
}

// takeSteps deploys the stack and takes random steps. Two of three go round the given ones, so that five consecutive
// seeds take every kind. The third may also be one of stackSteps, and gives its time to changes by hand if any came.
func (u *stackUser) takeSteps(steps map[string]func(*stackUser, serving), count uint64) {
	u.mustDeploy(u.folder)

	names, all := slices.Sorted(maps.Keys(steps)), maps.Clone(stackSteps)
	maps.Copy(all, steps)
	hasIntervened := false
	for i := uint64(0); i < count && !u.world.hasFailed(); i++ {
		if u.rng.IntN(3) == 0 {
			u.intervene()
			hasIntervened = true
		}
		if u.world.hasFailed() || (i%3 == 1 && hasIntervened) {
			hasIntervened = false
			continue
		}

		name := drawOne(u.rng, slices.Sorted(maps.Keys(all))...)
		if i%3 != 1 {
			name = names[(u.world.seed*stepsPerStack+i)*2/3%uint64(len(names))]
		}

		before := u.observe()
		u.world.tracef("step %q, while %s runs", name, before)
		all[name](u, before)
		u.checkCalmStack()
	}
}

// CheckSimultaneousDeploys has two clients deploy six services at once, again and again. One release must run each
// time, and its client must say so.
func CheckSimultaneousDeploys(t *testing.T, client Client, pairs int) {
	runStack(t, client, 1, plainApplication, func(u *stackUser) {
		u.folder.Workers = 5
		for i := 0; i < pairs && !u.world.hasFailed(); i++ {
			deploys := map[int]*invocation{}
			for range 2 {
				r := u.addRelease(u.folder)
				deploys[r.Serial] = u.startDeploy(r)
			}

			var live []int
			for serial, deploy := range deploys {
				if deploy.wait() == nil {
					live = append(live, serial)
				}
			}

			if now := u.awaitCalm(); !slices.Equal(live, []int{now.whole.Serial}) {
				u.world.failf("pair %d: the deploys of releases %v succeed, and %s runs", i+1, live, now)
			}
		}
	})
}

// CheckCrashesInADeploy crashes the leader just before and after each of the first writes of a deploy. All of it must
// arrive or nothing, and repeating it must leave exactly one new version of its config.
func CheckCrashesInADeploy(t *testing.T, client Client, crashes int) {
	runStack(t, client, 1, plainApplication, func(u *stackUser) {
		before := u.mustDeploy(u.folder)
		for n := 1; n <= crashes && !u.world.hasFailed(); n++ {
			command := u.prepareDeploy(u.edit(works))
			leader := u.world.leader()
			leader.crashAt.Store(int64(n))
			command.host = leader
			deploy := u.start(command)

			time.Sleep(2 * time.Second)
			leader.crashAt.Store(0)
			u.world.downFor(0, false, leader)
			<-deploy.done
			u.expectAllOrNothing(before, u.folder)

			before = u.mustDeploy(u.folder)
			page, ok := u.world.snapshot().ConfigByName(stackName + "_page")
			if !ok || int(page.VersionNumber()) != n+1 {
				u.world.failf("the config is %+v, want version %d", page, n+1)
			}
		}
	})
}

var plainApplication = application{FailureAction: "pause", Order: "stop-first", Replicas: 1}

// runStack gives a user three managers and a folder, and reports the violations with the run's trace.
func runStack(t *testing.T, client Client, seed uint64, app application, use func(*stackUser)) {
	dir, remove := makeDiskDir(t)
	defer remove()
	defer restic.UseMock(new(resticMock).run)()

	u := &stackUser{stackOracle: newStackOracle(app), client: client, rng: rand.New(rand.NewPCG(seed, 1))}
	u.byHand = map[field]handChange{}
	u.folder = u.addRelease(release{
		Code:     u.pushCode(works),
		Workers:  2,
		Port:     80,
		Database: "db",
		Volume:   "data",

		DatabaseVersion: 1,
	})

	inBubble(t, func(t *testing.T) {
		defer time.Sleep(time.Hour) // for what killed clients have left to expire

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		u.world = newWorld(seed, 3, runOptions{
			Dir:         dir,
			Volumes:     true,
			StartsFirst: app.Order == "start-first",
			RunChild:    u.runGitChild,
			ListSockets: listSockets,
			WrapEngine:  func(e machineEngine) node.Engine { return u.adoptEngine(ctx, e) },
		})
		defer u.world.close()

		u.world.tracef("application %+v", app)
		if err := u.world.createSwarm(3); err != nil {
			t.Fatal(err)
		}

		u.watchAutoscaling()
		u.sendPassword("secret", "create")
		if app.ProtectsData {
			u.mustRun("backup", "create", "far", filepath.Join(dir, "backups"))
		}
		if app.HasDatabase {
			go u.runVisitors(ctx)
		}
		use(u)
	})

	if u.world.hasFailed() {
		t.Errorf("%s\n%s", u.world.violations[0], strings.Join(u.world.trace, "\n"))
	}
}

// watchAutoscaling checks that nothing takes replicas from an autoscaled service, since its load never falls.
func (u *stackUser) watchAutoscaling() {
	u.world.mu.Lock()
	defer u.world.mu.Unlock()

	counts := map[string]uint64{}
	u.world.onCommit = func(snap *store.Snapshot) {
		s, ok := snap.ServiceByName(stackName + "_worker1")
		if !ok || !u.app.Autoscales {
			return
		}

		if s.Replicas() < counts[s.ID] {
			u.world.failLocked(fmt.Sprintf("the busy worker1 is cut from %d replicas to %d", counts[s.ID], s.Replicas()))
		}
		counts[s.ID] = s.Replicas()
	}
}

// checkCalmStack checks what must hold after every step.
func (u *stackUser) checkCalmStack() {
	now, snap := u.observe(), u.world.snapshot()
	if u.app.HasDatabase && len(u.listRunning(appContainer.isDatabase)) == 0 {
		u.world.failf("no database runs")
	}

	u.checkLosses()
	if u.app.ProtectsData {
		u.askForStatus()
	}

	stack, ok := store.Get[*cluster.Stack](snap, stackName)
	if ok && stack.Latest().State == cluster.RevisionLive && !now.isWhole() && !u.mayLackRelease() {
		u.world.failf("the history calls revision %d live, but %s runs", stack.Latest().Number, now)
	}

	// An update that has paused among the replicas has its new port.
	web, ok := snap.ServiceByName(stackName + "_web")
	mayHavePaused := u.app.FailureAction == "pause" && !u.app.HasCanary && u.app.Order == "start-first"
	if ok && now.isWhole() && !u.app.IsSwarmFile && !mayHavePaused {
		isAdminPort := func(p swarm.PortConfig) bool { return p.PublishedPort == adminPort }
		ports := slices.DeleteFunc(slices.Clone(web.Endpoint.Ports), isAdminPort)
		if len(ports) != 1 || int(ports[0].TargetPort) != now.whole.Port {
			u.world.failf("web listens on port %d, but has the ports %+v", now.whole.Port, ports)
		}
	}
}
