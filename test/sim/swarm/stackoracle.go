package swarm

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/node"
)

// stackOracle judges a stack by the containers that the hosts run.
type stackOracle struct {
	app   application
	world *world
	// watched has the engines as keys. It must not need mu, whose holder takes the locks of hosts.
	watched sync.Map

	mu        sync.Mutex
	traits    []trait           // by version of the code
	releases  []release         // by serial
	askedFor  map[int]bool      // code to which the user has rolled a service back by hand
	untried   map[int]bool      // code that was written while no web ran with which canaries could be compared
	passwords map[string]string // by task
	wholeAt   map[int]time.Time // by serial: when all servers of a release were last seen to run it
	starts    int               // of containers, but for scheduled runs
	data      appData
	visited   sync.Map // has the IDs of the containers through which a visitor has written
}

func newStackOracle(app application) *stackOracle {
	return &stackOracle{
		app:       app,
		traits:    []trait{works},
		releases:  []release{{}},
		data:      newAppData(),
		askedFor:  map[int]bool{},
		untried:   map[int]bool{},
		passwords: map[string]string{},
		wholeAt:   map[int]time.Time{},
	}
}

// adoptEngine watches an engine's containers until ctx is done, and returns the engine for a daemon to use.
func (o *stackOracle) adoptEngine(ctx context.Context, e machineEngine) node.Engine {
	if _, isWatched := o.watched.LoadOrStore(e.Engine, true); !isWatched {
		events := e.Events(ctx)
		go func() {
			for event := range events {
				o.checkEvent(event)
			}
		}()
	}

	return appEngine{e, o}
}

// pushCode adds a version of the code, which the tag "latest" then means, and returns its number.
func (o *stackOracle) pushCode(t trait) int {
	hasWeb := o.world != nil && o.observe().countContainers("web") > 0

	o.mu.Lock()
	defer o.mu.Unlock()

	o.untried[len(o.traits)] = !hasWeb
	o.traits = append(o.traits, t)
	return len(o.traits) - 1
}

func (o *stackOracle) latestCode() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.traits) - 1
}

func (o *stackOracle) traitOf(code int) trait {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.traits[code]
}

// mendCode makes a version work from now on, as when its failure was the database's.
func (o *stackOracle) mendCode(code int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.traits[code] = works
}

// excuseCode lets a version run without its migration or its trial.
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

func (o *stackOracle) countStarts() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.starts
}

// noteFiles checks that a new container has the config of its own release, and notes its secret.
func (o *stackOracle) noteFiles(c appContainer, files map[string]string) {
	if !c.isStorage() && !c.isScrub() && files["/page"] != fmt.Sprint(c.serial) {
		o.world.failf("%s of release %d has the config of release %q", c.task, c.serial, files["/page"])
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	o.passwords[c.task] = files["/run/secrets/password"]
	if c.isOfPreview() && strings.HasPrefix(o.passwords[c.task], "password-") {
		o.world.failf("%s has production's password", c.task)
	}
}

// checkPassword checks that all servers have this secret.
func (o *stackOracle) checkPassword(want string) {
	running := o.listRunning(appContainer.isServer)

	o.mu.Lock()
	defer o.mu.Unlock()
	for _, c := range running {
		if got := o.passwords[c.task]; want != "" && got != want {
			o.world.failf("%s has the password %q, want %q", c.task, got, want)
		}
	}
}

func (o *stackOracle) checkEvent(e engine.Event) {
	if e.Type != "container" || e.Action != "start" && e.Action != "die" {
		return
	}

	c := o.parseContainer(e.Attributes["image"], e.Attributes)
	o.world.tracef("    container %s %s %+v %s", e.Action, c.task, c.version, e.Attributes["exitCode"])
	if c.isOfPreview() {
		return
	}
	if list := o.listRunning(appContainer.isDatabase); len(list) > 1 {
		o.world.failf("two databases write at once: %+v", list)
	}
	if list := o.listRunning(func(c appContainer) bool { return c.isMigration }); len(list) > 1 {
		o.world.failf("two migrations run at once: %+v", list)
	}

	o.observe()

	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case e.Action == "start":
		o.checkStartLocked(c)
	case c.isMigration && e.Attributes["exitCode"] == "0":
		o.data.pending = append(o.data.pending, c.code)
		o.updateSchemaLocked()
	}
}

// checkStartLocked checks that new code starts only after its migration and its trial.
func (o *stackOracle) checkStartLocked(c appContainer) {
	if c.service != "report" {
		o.starts++
	}
	if c.isDatabase() {
		o.checkFormatLocked(c)
	}
	if c.isStorage() || c.isMigration || o.askedFor[c.code] || o.app.IsSwarmFile && c.service != "web" {
		return
	}

	if o.lacksMigrationLocked(c.code) && !o.data.mayBeOlder {
		o.world.failf("%s starts with code %d, but the database has the migrations %v", c.task, c.code, o.data.schema)
	}
	if o.app.HasCanary && !c.isCanary && o.traits[c.code] == crashesWeb && !o.untried[c.code] {
		o.world.failf("%s starts with code %d, whose canaries crash", c.task, c.code)
	}
}

func (o *stackOracle) listRunning(keep func(appContainer) bool) (list []appContainer) {
	for _, h := range o.world.hosts {
		for _, summary := range h.runningTasks() {
			if c := o.parseContainer(summary.Image, summary.Labels); keep(c) && !c.isOfPreview() {
				list = append(list, c)
			}
		}
	}
	return list
}

// serving is what a stack's servers run at one time. Containers that are about to crash do not count.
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
	running := o.listRunning(appContainer.isServer)

	o.mu.Lock()
	defer o.mu.Unlock()

	s := serving{counts: map[string]map[version]int{}}
	for _, c := range running {
		if c.isCanary || o.traits[c.code].crashes(c.service) {
			continue
		}
		if s.counts[c.service] == nil {
			s.counts[c.service] = map[version]int{}
		}
		s.counts[c.service][c.version]++
	}

	for v, replicas := range s.counts["web"] {
		r := o.releases[v.serial]
		differs := func(name string) bool { return len(s.counts[name]) != 1 || s.counts[name][v] == 0 }
		if replicas < o.app.Replicas || slices.ContainsFunc(r.listServers(), differs) {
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
