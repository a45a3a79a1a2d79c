package dnsprocess

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/network/dns"
	"shoal.dev/shoal/internal/network/netns"
)

const (
	// pingInterval is how often the daemon checks that the server responds.
	pingInterval = 5 * time.Second
	// minStartInterval keeps a server that always fails from using up the CPU.
	minStartInterval = time.Second
)

// Config configures a [Supervisor].
type Config struct {
	// Socket is the path of the server's control socket.
	Socket string
	// Host is the namespace in which the server runs. It must stay open until the Supervisor is closed.
	Host *netns.Namespace
	// ResolvConf is the file that views name as [View].ResolvConf.
	ResolvConf string
	// Containers lists the IDs of the existing containers. A running server forgets all others.
	Containers []string
	// CatchUp applies the postponed load balancer changes to a container. Calls may overlap.
	CatchUp func(id string)
	Log     *slog.Logger

	program string // tests replace ownProgram
}

// Supervisor keeps a server running from the first container on. Changes reach the server with the next
// [Supervisor.Flush], which is the only method that waits for it. It is safe for concurrent use.
type Supervisor struct {
	cfg        Config
	stop       context.CancelFunc
	loop       sync.WaitGroup // of run
	background sync.WaitGroup // of the goroutines that end with the connection
	wake       chan struct{}

	// flushMu is taken before mu. Sockets are closed only while it is held, so never while an update carries them.
	flushMu sync.Mutex
	server  *serverProcess // nil while none is running

	mu                 sync.Mutex // guards the fields below
	zones              map[string][]dns.Record
	containers         map[string]container
	postponed, applied uint64
	pending            *changes // nil if the server has everything
	startErr           error
}

// changes lists what the server has yet to get.
type changes struct {
	zones      map[string]bool
	containers map[string]bool
	removed    []container
	caughtUp   []catchUp
}

// Open takes over the server that an earlier daemon has left, if any, with its names and containers. If that server
// runs another version, Open replaces it.
func Open(cfg Config) *Supervisor {
	cfg.program = cmp.Or(cfg.program, ownProgram)
	ctx, stop := context.WithCancel(context.Background())
	s := &Supervisor{
		cfg:        cfg,
		stop:       stop,
		wake:       make(chan struct{}, 1),
		zones:      map[string][]dns.Record{},
		containers: map[string]container{},
	}

	if p := findServer(cfg.Socket); p != nil {
		s.adopt(p)
	}

	s.loop.Go(func() { s.run(ctx) })
	return s
}

func (s *Supervisor) adopt(p *serverProcess) {
	state, err := s.greet(p)
	if err != nil {
		s.cfg.Log.Info("cannot take over the running DNS server; a new one replaces it", "error", err)
		return
	}

	s.server = p
	maps.Copy(s.zones, state.Zones)
	for _, c := range state.Containers {
		s.containers[c.ID] = c
		if !c.hasNamespace() || !slices.Contains(s.cfg.Containers, c.ID) {
			s.RemoveContainer(c.ID)
		}
	}
	s.Flush()

	if state.Program != identifyFile(s.cfg.program) {
		if err := s.startServer(); err != nil {
			s.cfg.Log.Error("cannot upgrade the DNS server; the old one keeps running", "error", err)
		}
	}
}

// greet returns the state that a server sends first, and starts to read its replies. It kills a server that fails.
func (s *Supervisor) greet(p *serverProcess) (update, error) {
	defer p.killIfSilent()()

	state, err := p.receiveUpdate()
	if err != nil {
		p.kill()
		return update{}, fmt.Errorf("%w: %w", errServerEnded, err)
	}

	s.background.Go(func() {
		p.readReplies(func(c catchUp) { s.background.Go(func() { s.answerCatchUp(c) }) })
		wait.Wake(s.wake)
	})
	return state, nil
}

func (s *Supervisor) answerCatchUp(c catchUp) {
	s.cfg.CatchUp(c.Container)

	s.mu.Lock()
	pending := s.changeLocked()
	pending.caughtUp = append(pending.caughtUp, c)
	s.mu.Unlock()

	s.Flush()
}

// run starts a server whenever one is needed and none responds, until ctx is done.
func (s *Supervisor) run(ctx context.Context) {
	for ctx.Err() == nil {
		if s.isStartDue() {
			s.recordStart(s.startServer())
			_ = wait.Sleep(ctx, minStartInterval)
			continue
		}

		select {
		case <-s.wake:
		case <-wait.Tick(pingInterval):
		case <-ctx.Done():
		}
	}
}

// isStartDue sends an update, even an empty one, and reports whether a new server is needed.
func (s *Supervisor) isStartDue() bool {
	s.mu.Lock()
	s.changeLocked()
	s.mu.Unlock()

	return !s.sendChanges() && s.needsServer()
}

func (s *Supervisor) needsServer() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.containers) > 0 || s.startErr != nil // only a successful start clears the error
}

func (s *Supervisor) recordStart(err error) {
	if err != nil && s.Err() == nil {
		s.cfg.Log.Error("cannot start the DNS server; containers do not resolve names", "error", err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.startErr = err
}

// Err returns why the server cannot be started, or nil.
func (s *Supervisor) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.startErr != nil {
		return fmt.Errorf("cannot start the DNS server: %w", s.startErr)
	}
	return nil
}

// startServer starts a server and gives it the whole state. Only then does it let a previous server go.
func (s *Supervisor) startServer() error {
	p, err := spawnServer(s.cfg)
	if err != nil {
		return err
	}
	if _, err := s.greet(p); err != nil {
		return err
	}

	s.flushMu.Lock()
	defer s.flushMu.Unlock()

	u, _ := s.takeUpdate(true)
	if err := p.apply(u); err != nil {
		return err
	}

	if s.server != nil {
		s.server.conn.Close()
	}
	s.server = p
	s.cfg.Log.Info("started the DNS server", "pid", p.process.Pid)
	return nil
}

// Flush returns once all earlier changes apply to new queries. It does not wait for a server to start: queries wait in
// their sockets, and the new server gets the changes before it reads them.
func (s *Supervisor) Flush() {
	if !s.sendChanges() {
		wait.Wake(s.wake)
	}
}

// sendChanges gives the pending changes to the server, and reports whether there is one that needs no successor.
func (s *Supervisor) sendChanges() bool {
	s.flushMu.Lock()
	defer s.flushMu.Unlock()

	u, hasChanges := s.takeUpdate(false)
	if hasChanges && s.server != nil {
		if err := s.server.apply(u); err != nil {
			s.cfg.Log.Warn("restarting the DNS server", "pid", s.server.process.Pid, "error", err)
			s.server = nil
		}
	}

	return s.server != nil && !s.server.needsSuccessor.Load()
}

// takeUpdate returns the pending changes or the whole state, and closes the sockets of removed containers. The caller
// must hold flushMu.
func (s *Supervisor) takeUpdate(whole bool) (u update, hasChanges bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.pending == nil && !whole {
		return update{}, false
	}
	pending := s.changeLocked()
	s.pending = nil

	u = update{
		HostServers: dns.HostServers(s.cfg.ResolvConf),
		Zones:       map[string][]dns.Record{},
		Postponed:   s.postponed,
		Applied:     s.applied,
		CaughtUp:    pending.caughtUp,
		Debug:       s.cfg.Log.Enabled(context.Background(), slog.LevelDebug),
	}
	for _, c := range pending.removed {
		u.Removed = append(u.Removed, c.ID)
		c.closeSockets()
	}

	zones, containers := maps.Keys(pending.zones), maps.Keys(pending.containers)
	if whole {
		zones, containers = maps.Keys(s.zones), maps.Keys(s.containers)
	}
	for id := range zones {
		u.Zones[id] = s.zones[id]
	}
	for id := range containers {
		u.Containers = append(u.Containers, s.containers[id])
	}

	return u, true
}

// changeLocked returns the pending changes, and makes the next Flush send an update.
func (s *Supervisor) changeLocked() *changes {
	if s.pending == nil {
		s.pending = &changes{zones: map[string]bool{}, containers: map[string]bool{}}
	}
	return s.pending
}

// SetNames replaces the names of a network. The caller must not modify records afterwards.
func (s *Supervisor) SetNames(networkID string, records []dns.Record) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if slices.EqualFunc(s.zones[networkID], records, dns.Record.Equal) {
		return
	}

	s.changeLocked().zones[networkID] = true
	s.zones[networkID] = records
	if len(records) == 0 {
		delete(s.zones, networkID)
	}
}

// Networks returns the IDs of the networks that have names.
func (s *Supervisor) Networks() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.zones))
}

// SetPostponed announces a generation of load balancer changes that containers do not have yet. Until
// [Supervisor.SetApplied] reaches it, the server has [Config].CatchUp called before it answers a container.
func (s *Supervisor) SetPostponed(generation uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changeLocked()
	s.postponed = generation
}

// SetApplied announces that all containers have a generation of load balancer changes.
func (s *Supervisor) SetApplied(generation uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changeLocked()
	s.applied = generation
}

// PutContainer serves the container with the network namespace at path, or changes its view. It returns the UDP and
// the TCP port on [dns.Addr]. Calls that change the same container must not overlap.
func (s *Supervisor) PutContainer(id, path string, view View) (ports [2]uint16, err error) {
	s.mu.Lock()
	c, ok := s.containers[id]
	s.mu.Unlock()

	if !ok || !c.hasNamespace() {
		s.RemoveContainer(id)
		c, err = openContainer(id, path)
		if err != nil {
			return ports, err
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	c.View = view
	s.containers[id] = c
	s.changeLocked().containers[id] = true
	return c.Ports, nil
}

// HasContainer reports whether a container is served.
func (s *Supervisor) HasContainer(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.containers[id]
	return ok
}

// RemoveContainer stops serving a container, if it is served.
func (s *Supervisor) RemoveContainer(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if c, ok := s.containers[id]; ok {
		pending := s.changeLocked()
		pending.removed = append(pending.removed, c)
		delete(pending.containers, id)
		delete(s.containers, id)
	}
}

// Close leaves the server running for the next daemon, unless it has no containers. It may be called again.
func (s *Supervisor) Close() {
	s.stop()
	s.loop.Wait()

	// The first container may have come, or the server may have died, just now.
	if s.isStartDue() && s.Err() == nil {
		s.recordStart(s.startServer())
	}

	s.disconnect()
	s.background.Wait()
}

func (s *Supervisor) disconnect() {
	s.flushMu.Lock()
	defer s.flushMu.Unlock()

	if s.server != nil {
		s.server.conn.Close()
		s.server = nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	for _, c := range s.containers {
		c.closeSockets()
	}
	clear(s.containers)
}
