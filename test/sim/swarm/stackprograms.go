package swarm

import (
	"cmp"
	"context"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
	enginefake "shoal.dev/shoal/internal/engine/fake"
	networkfake "shoal.dev/shoal/internal/network/fake"
	"shoal.dev/shoal/internal/network/sockets"
)

// This file has the programs in the application's containers: how they start, listen, connect, write and crash.

const (
	defaultPort = 80
	// startTime is how long web takes until it listens, and slowStartTime the same for code that starts slowly.
	// Visitors come often enough to meet every start.
	startTime, slowStartTime = visitInterval, 15 * time.Second
	// pageTime is how long the routed service takes for a request.
	pageTime = 100 * time.Millisecond
	// headerReached marks a response of the application, as opposed to one of the edge.
	headerReached = "X-Reached"
)

// version tells apart what the application's containers run. Only those with the application's code have a serial.
type version struct{ serial, code int }

// appContainer is a container of the stack, or of one of its previews.
type appContainer struct {
	version
	task, taskID string
	service      string // without the stack's name
	color        string // the value of a variable
	isMigration  bool
	isOneOff     bool
}

func (o *stackOracle) parseContainer(labels map[string]string) appContainer {
	c := appContainer{
		task:     labels["com.docker.swarm.task.name"],
		taskID:   labels["com.docker.swarm.task.id"],
		color:    labels["color"],
		service:  strings.TrimPrefix(labels["com.docker.swarm.service.name"], stackName+"_"),
		isOneOff: labels[labelOneOff] != "",
	}
	if _, short, ok := strings.Cut(c.service, "_"); ok && c.isOfPreview() {
		c.service = short
	}

	c.isMigration = c.service == "migrate" || strings.Contains(c.task, ".pre-start.")
	c.serial, _ = strconv.Atoi(labels["serial"])
	c.code, _ = strconv.Atoi(labels[labelCode])
	return c
}

// isOfPreview reports whether a container is a preview's, or scrubs for one.
func (c appContainer) isOfPreview() bool {
	return strings.HasPrefix(c.task, stackName+"--") || c.isScrub()
}

func (c appContainer) isScrub() bool { return strings.HasPrefix(c.task, "scrub-") }

// endsByItself reports whether the container runs a script to its end.
func (c appContainer) endsByItself() bool {
	return c.isMigration || c.isOneOff || c.service == "report" || c.isScrub()
}

// isServer reports whether the container runs the application's code all the time.
func (c appContainer) isServer() bool { return c.serial > 0 && !c.endsByItself() }

// chooseScript returns a container's command, in the words of the fake engine.
func (o *stackOracle) chooseScript(c appContainer) string {
	t := o.traitOf(c.code)
	switch {
	case c.isMigration:
		special := map[trait]string{
			migratesSlowly:     "sleep 20s",
			failsMigration:     "sleep 500ms; exit 1",
			failsMigrationLate: "sleep 8s; exit 1",
		}
		return cmp.Or(special[t], "sleep 2s")
	case c.service == "report" && t == failsItsRuns:
		return "sleep 1s; exit 1"
	case c.service == "report":
		return "sleep 1s"
	case c.service == "web" && o.app.has(startScript):
		return "stubborn; sleep"
	}
	return "sleep"
}

// appProcess is one run of a container's program.
type appProcess struct {
	appContainer
	oracle           *stackOracle
	host             *host
	engine           *enginefake.Engine
	kernel           *networkfake.Network
	id               string
	pid              int
	env              []string
	trait            trait
	mounts           map[string]container.MountPoint // the writable ones, by path
	readFolder       string                          // the host's folder with the rows, if it only reads them
	isDoomed         atomic.Bool                     // it will crash, or never be ready
	hasEnded         atomic.Bool
	listensOn        atomic.Int32 // a port, or 0
	accepted, opened atomic.Uint64
	openRequests     atomic.Int32
	finishedJobs     atomic.Uint64
}

// followEvent begins and ends the process of a container.
func (o *stackOracle) followEvent(h *host, e *enginefake.Engine, event engine.Event) {
	if event.Type != "container" || (event.Action != "start" && event.Action != "die") {
		return
	}

	c := o.parseContainer(event.Attributes)
	o.world.tracef("    container %s %s %+v %s", event.Action, c.task, c.version, event.Attributes["exitCode"])
	if event.Action == "die" {
		if p := o.findProcess(func(p *appProcess) bool { return p.id == event.ID }); p != nil {
			p.hasEnded.Store(true)
			o.checkEnd(p, event.Attributes["exitCode"] == "0")
		}
		return
	}

	info, err := e.Inspect(context.Background(), event.ID)
	if err != nil { // it is gone already
		return
	}

	p := &appProcess{
		appContainer: c,
		oracle:       o,
		host:         h,
		engine:       e,
		kernel:       e.Sandboxes.(*networkfake.Network),
		id:           event.ID,
		pid:          info.State.Pid,
		env:          info.Config.Env,
		trait:        o.traitOf(c.code),
		mounts:       map[string]container.MountPoint{},
	}
	for _, m := range info.Mounts {
		if m.RW && !c.endsByItself() {
			p.mounts[m.Destination] = m
		}
		if !m.RW && m.Destination == rowsPath {
			p.readFolder = m.Source
		}
	}

	p.isDoomed.Store(!c.endsByItself() && p.trait.breaks(c.service))
	o.addProcess(p)
	if c.isMigration {
		p.opened.Add(1)
		o.noteContact(p)
	}
	if !c.endsByItself() {
		p.openFiles()
		go p.run()
		p.startCalling()
	}
	o.checkStart(p)
}

// isAlive reports whether the process has neither exited nor lost its power.
func (p *appProcess) isAlive() bool {
	return !p.hasEnded.Load() && p.host.currentEngine() == p.engine && !p.oracle.world.closed.Load()
}

// openFiles does what a program does with its volume as it starts. The file "format" has the newest version that has
// upgraded the files, and an older program crashes on them.
func (p *appProcess) openFiles() {
	m, isWriter := p.mounts[rowsPath]
	if !isWriter && p.readFolder == "" {
		return
	}

	if isWriter && p.oracle.app.has(logInVolume) {
		p.write(rowsPath, "app.log", p.read(rowsPath, "app.log")+"starting\n")
		p.oracle.noteContact(p)
	}

	// The file is binary, as those of a database are. A new volume has none.
	const header = "\x00"
	data, _ := os.ReadFile(filepath.Join(cmp.Or(m.Source, p.readFolder), "format"))
	format, _ := strconv.Atoi(strings.TrimPrefix(string(data), header))
	switch {
	case format > p.code:
		p.isDoomed.Store(true)
		p.oracle.checkDowngrade(p, format)
	case isWriter && format < p.code && slices.Contains(upgradingTraits, p.trait):
		p.write(rowsPath, "format", header+strconv.Itoa(p.code))
		p.oracle.noteDamage(p)
	}
}

// run is the life of a server.
func (p *appProcess) run() {
	port, _ := strconv.Atoi(findVariable(p.env, "PORT"))
	port = cmp.Or(port, defaultPort)

	worksAtFirst := p.trait == crashesLate || p.trait == crashesWorker || p.trait == usesWrongPort
	_, takesJobs := p.mounts[resultsPath]
	switch {
	case takesJobs && p.trait == crashesWorkerEarly: // the manual says that Shoal sets its results aside
		p.oracle.agreeToGoBack(resultsPath, time.Now())
		go p.takeJobs()
		p.crashAfter(1500 * time.Millisecond)
		return
	case p.isDoomed.Load() && !(worksAtFirst && p.trait.breaks(p.service)):
		p.crashAfter(time.Second)
		return
	case p.trait == usesWrongPort && p.isDoomed.Load():
		p.listensOn.Store(int32(port + 1000))
		return
	case p.service == "web" && p.trait == startsSlowly:
		time.Sleep(slowStartTime)
	case p.service == "web":
		time.Sleep(startTime)
	}

	if takesJobs { // its port has its metrics
		go p.takeJobs()
	}
	if takesJobs || !strings.HasPrefix(p.service, "worker") {
		p.listensOn.Store(int32(port))
	}
	if _, hasData := p.mounts[rowsPath]; hasData && p.oracle.app.has(logInVolume) { // once ready, its log counts too
		p.oracle.editData(func(d *appData) { d.hasWritten[p.code] = true })
	}
	if p.isDoomed.Load() {
		p.crashAfter(2500 * time.Millisecond)
	}
}

func (p *appProcess) crashAfter(d time.Duration) {
	if time.Sleep(d); p.isAlive() {
		_ = p.engine.Crash(p.id, 1) // it may be stopped at the same moment
	}
}

// takeJobs takes a job from the queue, which always has one, and stores its result, again and again.
func (p *appProcess) takeJobs() {
	for time.Sleep(time.Second); p.isAlive(); time.Sleep(visitInterval) {
		if !p.isOfPreview() && p.connect("queue") != nil {
			p.addRow(resultsPath)
		}
	}
}

// listSockets returns the listeners of a process, which may be nil.
func (p *appProcess) listSockets() (listening []netip.AddrPort) {
	if p == nil || p.listensOn.Load() == 0 {
		return nil
	}

	ports := []uint16{uint16(p.listensOn.Load())}
	if p.service == "web" {
		ports = append(ports, adminPort)
	}
	for _, port := range ports {
		listening = append(listening, netip.AddrPortFrom(netip.IPv4Unspecified(), port))
	}
	return listening
}

// listProcesses returns the processes in the container of a process, which may be nil.
func (p *appProcess) listProcesses() []agent.Process {
	if p == nil {
		return nil
	}
	isStartScript := p.service == "web" && p.oracle.app.has(startScript)
	return []agent.Process{{Name: p.service, HandlesSignal: !isStartScript}}
}

// listConnections returns a connection for each request that a process, which may be nil, has yet to answer.
func (p *appProcess) listConnections() []sockets.Connection {
	if p == nil {
		return nil
	}
	return slices.Repeat([]sockets.Connection{{IsInbound: true, HasReceived: true}}, int(p.openRequests.Load()))
}

// connect opens a connection to one of the named services, and returns the process that has accepted it, or nil. As in
// the kernel, it goes to a running task, and waits while the service has a gap or sleeps.
func (p *appProcess) connect(services ...string) *appProcess {
	defer p.dial(services...)()

	for ; p.isAlive(); time.Sleep(pageTime) {
		snap := p.oracle.world.snapshot()
		backend := p.oracle.findProcess(func(other *appProcess) bool {
			isWanted := slices.Contains(services, other.service) && !other.isOfPreview() && !other.endsByItself()
			return isWanted && other.isAlive() && isBackend(snap, other.taskID)
		})

		switch {
		case backend != nil && backend.listensOn.Load() != 0 && backend.trait != usesWrongPort:
			p.opened.Add(1)
			p.oracle.noteContact(p)
			backend.accepted.Add(1)
			return backend
		case backend != nil, !slices.ContainsFunc(services, func(name string) bool { return hasGap(snap, name) }):
			return nil
		}
	}
	return nil
}

func isBackend(snap *store.Snapshot, taskID string) bool {
	t, ok := store.Get[*cluster.Task](snap, taskID)
	return ok && t.TakesConnections()
}

func hasGap(snap *store.Snapshot, service string) bool {
	s, ok := snap.ServiceByName(stackName + "_" + service)
	return ok && s.Gap.IsOpen() && time.Since(time.UnixMilli(s.Gap.Start)) < s.Gap.InternalLength
}

// acceptRequests is the [runOptions.AcceptRequests] of a history.
func (o *stackOracle) acceptRequests(c container.Summary, port uint16) http.Handler {
	p := o.findProcess(func(p *appProcess) bool { return p.id == c.ID })
	if p == nil || p.listensOn.Load() != int32(port) {
		return nil
	}

	p.accepted.Add(1)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(pageTime)
		status := p.answer(r.Method)
		if !p.isAlive() {
			panic(http.ErrAbortHandler)
		}

		w.Header().Set(headerReached, p.task)
		w.Header().Set("Connection", "close")
		w.WriteHeader(status)
	})
}

// answer returns the status for a request. A POST adds a row and an upload.
func (p *appProcess) answer(method string) int {
	p.openRequests.Add(1)
	defer p.openRequests.Add(-1)

	failsItsPages := func(p *appProcess) bool {
		return p.service == "web" && p.isServer() && p.trait.breaksPages() && p.isAlive()
	}
	servesOnlyErrors := func(web *appProcess) bool {
		return failsItsPages(web) && isBackend(p.oracle.world.snapshot(), web.taskID)
	}

	switch {
	case failsItsPages(p), p.service == "proxy" && p.oracle.findProcess(servesOnlyErrors) != nil:
		return http.StatusInternalServerError
	case method != http.MethodPost, p.isOfPreview():
		return http.StatusOK
	case p.service == "proxy":
		if web := p.connect("web"); web != nil {
			return web.answer(method)
		}
		return http.StatusBadGateway
	case p.trait == failsRequests:
		return http.StatusInternalServerError
	}

	database := p
	if p.oracle.app.hasDatabaseService() {
		database = p.connect("db", "pg")
	}
	if database == nil || (!p.oracle.app.has(externalDatabase) && !database.addRow(rowsPath)) {
		return http.StatusInternalServerError
	}

	if files := p.oracle.findWriter(uploadsPath); files != nil {
		files.accepted.Add(1)
		files.addRow(uploadsPath)
	}
	return http.StatusOK
}

// addRow appends a row to a volume, and reports whether it has confirmed it.
func (p *appProcess) addRow(path string) bool {
	// A fake container cannot be frozen or killed in the middle of a write, so it writes when nothing else happens.
	for time.Sleep(137 * time.Nanosecond); p.isAlive(); time.Sleep(pageTime) {
		if p.canWrite(path) {
			p.oracle.confirmRow(p, path)
			return true
		}
	}
	return false
}

// canWrite reports whether the process has the path, and neither a freeze nor the end of a lease holds it up.
func (p *appProcess) canWrite(path string) bool {
	m, isMounted := p.mounts[path]
	return isMounted && p.isAlive() && !p.host.isFrozen(m.Name)
}

func (p *appProcess) read(path, file string) string {
	data, _ := os.ReadFile(filepath.Join(p.mounts[path].Source, file)) // a new volume has no files
	return string(data)
}

func (p *appProcess) write(path, file, text string) {
	if err := os.WriteFile(filepath.Join(p.mounts[path].Source, file), []byte(text), 0o600); err != nil {
		p.oracle.reportf(ruleWrites, "%s cannot write: %v", p.task, err)
	}
}
