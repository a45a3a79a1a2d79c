package swarm

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// stackOracle knows the application's programs, and judges a stack by what they do.
type stackOracle struct {
	findings
	app application

	watched      sync.Map // has the engines as keys
	codeByDigest sync.Map // of built images and uploaded folders
	taggedCode   atomic.Int64
	stopped      sync.Map                      // has as keys the IDs of the services that have not run since a stop
	processes    atomic.Pointer[[]*appProcess] // of the whole history, the newest last

	// isBusy makes each container use a whole CPU, and refusesStarts makes the start of each fail.
	isBusy, refusesStarts atomic.Bool
	sleep                 sleepConditions

	mu        sync.Mutex
	traits    []trait           // by version of the code or of the database
	releases  []release         // by serial
	askedFor  map[int]bool      // code to which the user has rolled a service back by hand
	untried   map[int]bool      // code that was written while no web ran with which canaries could be compared
	passwords map[string]string // by task
	wholeAt   map[int]time.Time // by serial: when all servers of a release were last seen to run it
	data      appData
}

func newStackOracle(app application) *stackOracle {
	o := &stackOracle{
		app:       app,
		traits:    []trait{works},
		releases:  []release{{}},
		data:      newAppData(),
		askedFor:  map[int]bool{},
		untried:   map[int]bool{},
		passwords: map[string]string{},
		wholeAt:   map[int]time.Time{},
	}
	o.processes.Store(new([]*appProcess))
	return o
}

// addVersion adds a version of the code or of the database, and returns its number.
func (o *stackOracle) addVersion(t trait) int {
	hasWeb := o.observe().countContainers("web") > 0

	o.mu.Lock()
	defer o.mu.Unlock()

	o.untried[len(o.traits)] = !hasWeb
	o.traits = append(o.traits, t)
	return len(o.traits) - 1
}

func (o *stackOracle) traitOf(code int) trait {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.traits[code]
}

// fixCode makes a version work from now on, as when its failure was the database's.
func (o *stackOracle) fixCode(code int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.traits[code] = works
}

// excuseCode lets a version run without its migration or its canary phase.
func (o *stackOracle) excuseCode(code int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.askedFor[code] = true
}

// addRelease returns r with a new serial.
func (o *stackOracle) addRelease(r release) release {
	o.mu.Lock()
	defer o.mu.Unlock()

	r.Serial = len(o.releases)
	o.releases = append(o.releases, r)
	return r
}

// isSound reports whether a release can go live.
func (o *stackOracle) isSound(r release) bool {
	code := o.traitOf(r.Code)
	breaksDatabase := o.app.hasDatabaseService() && o.traitOf(r.DatabaseVersion).breaks(r.Database)
	breaksMigration := o.app.hasMigration() && code.breaksMigration()
	return !r.IsTooBig && !breaksDatabase && !breaksMigration && !code.breaksPages() &&
		!slices.ContainsFunc(r.listServers(), code.breaks)
}

func (o *stackOracle) addProcess(p *appProcess) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.processes.Store(new(append(slices.Clone(*o.processes.Load()), p)))
}

// listStarted returns all processes that there have been, in the order of their starts.
func (o *stackOracle) listStarted() []*appProcess { return *o.processes.Load() }

// findProcess returns the newest process that matches, running or not, or nil.
func (o *stackOracle) findProcess(matches func(*appProcess) bool) *appProcess {
	for _, p := range slices.Backward(o.listStarted()) {
		if matches(p) {
			return p
		}
	}
	return nil
}

// listRunning returns production's running processes that match.
func (o *stackOracle) listRunning(matches func(*appProcess) bool) (list []*appProcess) {
	for _, p := range o.listStarted() {
		if p.isAlive() && !p.isOfPreview() && matches(p) {
			list = append(list, p)
		}
	}
	return list
}

func (o *stackOracle) listServers() []*appProcess {
	return o.listRunning(func(p *appProcess) bool { return p.isServer() })
}

// findWriter returns the newest of production's processes that can write to a path, or nil.
func (o *stackOracle) findWriter(path string) *appProcess {
	return o.findProcess(func(p *appProcess) bool { return !p.isOfPreview() && p.canWrite(path) })
}

// noteFiles checks that a new container has the config of its own release, and notes its secret.
func (o *stackOracle) noteFiles(c appContainer, files map[string]string) {
	if c.serial > 0 && files["/page"] != fmt.Sprint(c.serial) {
		o.reportf(ruleRelease, "%s of release %d has the config of release %q", c.task, c.serial, files["/page"])
	}

	o.mu.Lock()
	defer o.mu.Unlock()

	o.passwords[c.task] = files["/run/secrets/password"]
	if c.isOfPreview() && strings.HasPrefix(o.passwords[c.task], "password-") {
		o.reportf(ruleExposure, "%s has production's password", c.task)
	}
}

// checkPassword checks that all servers have this secret, unless it is "".
func (o *stackOracle) checkPassword(want string) {
	o.mu.Lock()
	defer o.mu.Unlock()

	for _, p := range o.listServers() {
		if got := o.passwords[p.task]; want != "" && got != want {
			o.reportf(ruleRelease, "%s has the password %q, want %q", p.task, got, want)
		}
	}
}

// checkStart checks that a program starts at the right time, and alone on its data.
func (o *stackOracle) checkStart(p *appProcess) {
	if p.isOfPreview() || p.isOneOff {
		return
	}

	for path, m := range p.mounts {
		sharesFolder := func(other *appProcess) bool { return other != p && other.mounts[path].Source == m.Source }
		if others := o.listRunning(sharesFolder); len(others) > 0 {
			o.reportf(ruleOneWriter, "%s and %s both write to %s", others[0].task, p.task, path)
		}
	}
	if list := o.listRunning(func(p *appProcess) bool { return p.isMigration }); len(list) > 1 {
		o.reportf(ruleOrder, "the migrations %s and %s run at once", list[0].task, list[1].task)
	}
	if findVariable(p.env, "MODE") == developmentMode {
		o.reportf(ruleAdvice, "%s runs with the settings of the development file", p.task)
	}

	o.observe() // which notes whether a release is whole
	if p.serial > 0 && !p.isMigration {
		o.checkOrder(p)
		o.checkStartAfterStop(p)
	}
}

// checkOrder checks that new code starts only after its migration and its canaries.
func (o *stackOracle) checkOrder(p *appProcess) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if p.service == "web" && p.trait == deletesRows && !o.app.hasMigration() { // it migrates as it starts
		o.data.pending = append(o.data.pending, p.code)
		o.updateSchemaLocked()
	}

	updatesSideBySide := o.app.has(swarmFile) && p.service != "web"
	if o.askedFor[p.code] || updatesSideBySide {
		return
	}

	if o.lacksMigrationLocked(p.code) && !o.data.mayBeOlder {
		o.reportf(ruleOrder, "%s starts with code %d on the migrations %v", p.task, p.code, o.data.schema)
	}
	if o.app.has(canaries) && p.trait == crashesAtStart && !o.untried[p.code] && !o.isCanary(p) {
		o.reportf(ruleOrder, "%s starts with code %d, whose canaries crash", p.task, p.code)
	}
}

func (o *stackOracle) isCanary(p *appProcess) bool {
	task, ok := store.Get[*cluster.Task](o.world.snapshot(), p.taskID)
	return ok && task.IsCanary()
}

// checkEnd applies a migration that has ended.
func (o *stackOracle) checkEnd(p *appProcess, hasSucceeded bool) {
	o.observe() // which notes whether a release is whole
	if !p.isMigration || p.isOfPreview() {
		return
	}

	o.mu.Lock()
	defer o.mu.Unlock()

	if !hasSucceeded {
		o.data.isDamaged = true
		return
	}
	o.data.pending = append(o.data.pending, p.code)
	o.updateSchemaLocked()
}

// serving is what a stack's servers run at one time. Canaries, and containers that are about to stop or crash, do not
// count.
type serving struct {
	counts map[string]map[version]int // by service
	// whole is the release of which all servers run, with one version of the code, and beside no other. It is zero if
	// there is none.
	whole release
}

// String names the versions of each service, but not how many containers have them.
func (s serving) String() string {
	var parts []string
	for service, versions := range s.counts {
		for v := range versions {
			parts = append(parts, fmt.Sprintf("%s=%d/%d", service, v.serial, v.code))
		}
	}

	slices.Sort(parts)
	return "[" + strings.Join(parts, " ") + "]"
}

func (s serving) isWhole() bool { return s.whole.Serial != 0 }

func (s serving) countContainers(service string) (n int) {
	for _, count := range s.counts[service] {
		n += count
	}
	return n
}

// observe returns what is being served.
func (o *stackOracle) observe() serving {
	s := serving{counts: map[string]map[version]int{}}
	for _, p := range o.listServers() {
		task, exists := store.Get[*cluster.Task](o.world.snapshot(), p.taskID)
		if p.isDoomed.Load() || !exists || task.IsCanary() || !task.WantsToRun() {
			continue
		}
		if s.counts[p.service] == nil {
			s.counts[p.service] = map[version]int{}
		}
		s.counts[p.service][p.version]++
	}

	o.mu.Lock()
	defer o.mu.Unlock()

	for v, replicas := range s.counts["web"] {
		r := o.releases[v.serial]
		differs := func(name string) bool { return len(s.counts[name]) != 1 || s.counts[name][v] == 0 }
		if replicas < o.app.countReplicas() || slices.ContainsFunc(r.listServers(), differs) {
			continue
		}

		o.wholeAt[v.serial] = time.Now() // a pruned service may take a moment to stop
		if slices.Equal(slices.Sorted(maps.Keys(s.counts)), r.listServers()) {
			s.whole, s.whole.Code = r, v.code
		}
	}

	return s
}

// hasRunSince reports whether all servers of a release have run together, at some moment since the given one.
func (o *stackOracle) hasRunSince(serial int, since time.Time) bool {
	o.observe()

	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.wholeAt[serial].Before(since)
}
