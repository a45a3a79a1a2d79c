package swarm

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
	enginefake "shoal.dev/shoal/internal/engine/fake"
	networkfake "shoal.dev/shoal/internal/network/fake"
	"shoal.dev/shoal/internal/node"
	"shoal.dev/shoal/internal/node/config"
)

// host is a machine: its disk, its containers and, while it runs, its daemon.
type host struct {
	world  *world
	name   string
	ip     string
	images imageDisk

	mu         sync.Mutex
	disk       string // data directory; replaced by a copy at each crash
	diskCopies int
	engine     *enginefake.Engine // nil without power
	kernel     *networkfake.Network
	edge       *hostEdge // nil without power, or without runOptions.AcceptRequests
	nodeID     string    // "" outside a swarm
	proc       *process  // nil while the daemon is down
	lastProc   *process  // the most recent process, running or not
	superseded bool      // its log belongs to another epoch and is not compared

	// crashAt counts down before and after each disk write, and crashes the daemon on reaching 0. 0 disables it.
	crashAt atomic.Int64
	diskLag atomic.Int64 // nanoseconds that a write takes
	// entryLag is the extra latency of log appends, in nanoseconds. It slows commits but not elections.
	entryLag     atomic.Int64
	diskFull     atomic.Bool  // entries cannot be written
	diskUsed     atomic.Int32 // the percentage that the daemon measures
	clockOffset  atomic.Int64 // nanoseconds that the host's clock is ahead
	shuttingDown atomic.Bool  // a daemon that stops is told that the machine goes down too
	uptimeOffset atomic.Int64 // nanoseconds that have passed for old data on top of the real ones
	boots        atomic.Int32
	freezes      atomic.Int32 // while it is positive, no container writes
}

// process is one run of a daemon.
type process struct {
	host      *host
	cancel    context.CancelFunc
	dead      chan struct{} // closed when the process is stopped or crashes
	diskSaved chan struct{} // closed after dead, once the disk has been copied
	done      chan struct{} // closed when its goroutines have exited
	ready     chan struct{} // closed when api is set
	api       http.Handler
	err       error
	store     atomic.Pointer[store.Store] // a manager's replica, once it has applied anything
	once      sync.Once
}

func (proc *process) isDead() bool {
	select {
	case <-proc.dead:
		return true
	default:
		return false
	}
}

func newHost(w *world, i int) *host {
	h := &host{world: w, name: fmt.Sprintf("h%d", i), ip: fmt.Sprintf("10.1.0.%d", i)}
	h.disk = filepath.Join(w.opts.Dir, h.name+"-0")
	h.images = imageDisk{enginefake.New(), h, new(sync.Map)}
	h.powerOn()
	return h
}

// powerOn boots the host with a fresh kernel and an empty engine.
func (h *host) powerOn() {
	h.boots.Add(1)
	h.mu.Lock()
	h.kernel = &networkfake.Network{}
	h.engine = enginefake.New()
	h.engine.AnyImage = true
	h.engine.PullTime = 50 * time.Millisecond
	h.engine.StartTime = 20 * time.Millisecond
	h.engine.Sandboxes = h.kernel
	h.openVolumes()
	if h.world.opts.AcceptRequests != nil {
		h.edge = newHostEdge(h)
	}
	h.mu.Unlock()
	h.world.net.update(func() { h.world.net.up[h.ip] = true })
}

// start starts the daemon unless it is running, powering the host on if needed.
func (h *host) start() {
	ctx, cancel := context.WithCancel(context.Background())
	proc := &process{
		host:      h,
		cancel:    cancel,
		dead:      make(chan struct{}),
		diskSaved: make(chan struct{}),
		done:      make(chan struct{}),
		ready:     make(chan struct{}),
	}
	h.mu.Lock()
	last := h.lastProc
	runs := h.proc != nil
	h.mu.Unlock()
	if runs {
		cancel()
		return
	}

	if last != nil {
		<-last.done
	}

	h.mu.Lock()
	if h.proc != nil { // a concurrent start won
		h.mu.Unlock()
		cancel()
		return
	}

	h.proc = proc
	h.lastProc = proc
	h.mu.Unlock()
	if h.currentEngine() == nil {
		h.powerOn()
	}

	h.mu.Lock()
	machine := node.Machine{
		Engine: machineEngine{h.engine},
		Kernel: machineKernel{h.kernel},
		Kept:   h.images,
		Probe:  logProbe{proc},
		Dial:   func(ctx context.Context, addr string) (net.Conn, error) { return h.world.net.dial(ctx, proc, addr) },
		Listen: func(addr string) (net.Listener, error) { return h.world.net.listen(proc, addr) },
		Clock:  func() time.Time { return time.Now().Add(time.Duration(h.clockOffset.Load())) },

		Power:        h,
		RunChild:     h.world.opts.RunChild,
		ShuttingDown: h.shuttingDown.Load,
		DiskUsed:     func() (int, error) { return int(h.diskUsed.Load()), nil },
	}
	if h.edge != nil {
		machine.Edge = h.edge
	}
	if equip := h.world.opts.Equip; equip != nil {
		equip(h, &machine)
	}

	cfg := config.Config{DataRoot: h.disk, HistorySize: h.world.opts.HistorySize, DiskFull: 90}
	h.addKeeper(&machine, &cfg)
	h.mu.Unlock()
	go func() {
		defer close(proc.done)

		proc.err = node.RunOn(ctx, machine, cfg, h.world.logger(h), func(api http.Handler) {
			proc.api = api
			close(proc.ready)
		})
		if proc.err != nil && !proc.isDead() {
			h.world.failf("the daemon of %s ended: %v", h.name, proc.err)
		}
	}()
}

// daemon returns the running process, or nil.
func (h *host) daemon() *process {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.proc
}

// stop shuts the daemon down gracefully, as a package upgrade does. Its containers keep running.
func (h *host) stop() {
	proc := h.daemon()
	if proc == nil {
		return
	}

	h.mu.Lock()
	h.proc = nil
	h.mu.Unlock()
	proc.cancel()
	<-proc.done
	proc.once.Do(func() {
		close(proc.dead)
		close(proc.diskSaved)
	})
	h.world.net.closeSockets(proc)
}

// crash kills the daemon: nothing that it does afterwards reaches the disk or the network. A power loss also kills
// the containers and the kernel, so peers get no connection resets.
func (h *host) crash(powerLoss bool) {
	proc := h.daemon()
	if proc == nil {
		return
	}

	h.crashProcess(proc)
	if powerLoss {
		h.world.net.update(func() { h.world.net.up[h.ip] = false })
		h.currentEngine().Close()
	}

	<-proc.done
	if powerLoss {
		h.closeEdge()
		h.mu.Lock()
		h.engine = nil
		h.mu.Unlock()
	}
}

// currentEngine returns the host's engine, or nil without power.
func (h *host) currentEngine() *enginefake.Engine {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.engine
}

func (h *host) id() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.nodeID
}

func (h *host) setID(id string) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.nodeID = id
}

// crashProcess detaches a process from the disk and the network. Its own goroutines may call it.
func (h *host) crashProcess(proc *process) {
	proc.once.Do(func() {
		close(proc.dead)
		h.mu.Lock()
		h.proc = nil
		h.diskCopies++
		to := filepath.Join(h.world.opts.Dir, fmt.Sprintf("%s-%d", h.name, h.diskCopies))
		if err := copyTree(h.disk, to); err != nil {
			h.world.failf("copying the disk of %s: %v", h.name, err)
		}

		h.disk = to
		h.mu.Unlock()
		close(proc.diskSaved)
		h.world.net.closeSockets(proc)
		proc.cancel()
	})
}

// copyTree copies a live directory. bbolt's meta pages precede the pages that they refer to, so a copy made during a
// transaction looks like the result of a crash.
func copyTree(from, to string) error {
	return filepath.WalkDir(from, func(name string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // renamed during the walk
		}
		if err != nil {
			return err
		}

		rel, err := filepath.Rel(from, name)
		if err != nil {
			return err
		}
		if d.IsDir() {
			return os.MkdirAll(filepath.Join(to, rel), 0o700)
		}

		data, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}

		return writeSparse(filepath.Join(to, rel), data)
	})
}

// pageSize is the granularity of holes in sparse files.
const pageSize = 4096

// writeSparse writes a file, skipping zero pages. A log file has megabytes of them.
func writeSparse(name string, data []byte) (err error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	var empty [pageSize]byte
	for at := 0; at < len(data); at += pageSize {
		if p := data[at:min(at+pageSize, len(data))]; !bytes.Equal(p, empty[:len(p)]) {
			if _, err := f.WriteAt(p, int64(at)); err != nil {
				return err
			}
		}
	}

	return f.Truncate(int64(len(data)))
}

// response is a response of the Engine API.
type response struct {
	status int
	body   []byte
	stale  bool
}

// message returns the text of an error response.
func (r response) message() string {
	var m struct{ Message string }
	if json.Unmarshal(r.body, &m) != nil {
		return string(r.body)
	}

	return m.Message
}

var errDied = errors.New("the daemon died before it answered")

var errDown = errors.New("the daemon is down")

// request calls the host's API as a local client. After an error the outcome is unknown.
func (h *host) request(ctx context.Context, method, path string, body any) (response, error) {
	proc := h.daemon()
	if proc == nil {
		return response{}, errDown
	}

	select {
	case <-proc.ready:
	case <-proc.dead:
		return response{}, errDown
	case <-ctx.Done():
		return response{}, ctx.Err()
	}

	var in io.Reader = http.NoBody
	if body != nil {
		data, err := json.Marshal(body)
		if err != nil {
			return response{}, err
		}

		in = bytes.NewReader(data)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	r := httptest.NewRequestWithContext(ctx, method, path, in)
	r.Header.Set("Content-Type", "application/json")
	if method == http.MethodGet { // other clients get no answer without a quorum
		r.Header.Set("User-Agent", shoalapi.UserAgent("simulated"))
	}
	rec := httptest.NewRecorder()
	served := make(chan struct{})
	go func() {
		defer close(served)

		proc.api.ServeHTTP(rec, r)
	}()
	select {
	case <-served:
	case <-proc.dead:
		<-proc.diskSaved // a canceled request cleans up, which must not reach the crashed disk
		cancel()
		<-served
	}

	if proc.isDead() {
		return response{}, errDied
	}
	if ctx.Err() != nil {
		return response{}, ctx.Err()
	}

	return response{rec.Code, rec.Body.Bytes(), rec.Header().Get(shoalapi.HeaderStale) != ""}, nil
}

// get sends a GET request and decodes the response.
func (h *host) get(ctx context.Context, path string, out any) error {
	resp, err := h.request(ctx, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	if resp.status != http.StatusOK {
		return fmt.Errorf("%s: %d %s", path, resp.status, resp.message())
	}

	return json.Unmarshal(resp.body, out)
}

// runningTasks returns the host's running task containers, by task ID.
func (h *host) runningTasks() map[string]container.Summary {
	out := map[string]container.Summary{}
	e := h.currentEngine()
	if e == nil {
		return out
	}

	tasks := engine.ListOptions{Filters: map[string][]string{"label": {"com.docker.swarm.task.id"}}}
	list, err := e.List(context.Background(), tasks)
	if err != nil {
		h.world.failf("listing the containers of %s: %v", h.name, err)
	}

	for _, c := range list {
		out[c.Labels["com.docker.swarm.task.id"]] = c
	}

	return out
}

type machineEngine struct{ *enginefake.Engine }

func (machineEngine) Run(ctx context.Context) error     { <-ctx.Done(); return nil }
func (machineEngine) SetRegistries(_, _ []string) error { return nil }

type machineKernel struct{ *networkfake.Network }

func (machineKernel) Run(ctx context.Context) error { <-ctx.Done(); return nil }
func (machineKernel) Close() error                  { return nil }

// logProbe injects disk faults into a manager's Raft log and passes applied entries to the audit.
type logProbe struct{ proc *process }

var _ consensus.Probe = logProbe{}

func (p logProbe) BeforeWrite(w consensus.DiskWrite) error {
	h := p.proc.host
	lag := h.diskLag.Load()
	if len(w.Entries) > 0 {
		lag += h.entryLag.Load()
	}

	if lag > 0 {
		time.Sleep(time.Duration(lag))
	}

	p.countWrite()
	if h.diskFull.Load() && len(w.Entries) > 0 {
		return errors.New("no space left on device")
	}

	return nil
}

func (p logProbe) AfterWrite(consensus.DiskWrite) {
	if h := p.proc.host; h.world.opts.OnLogWrite != nil {
		h.world.opts.OnLogWrite(h)
	}

	p.countWrite()
}

// countWrite counts down host.crashAt and crashes the daemon at 0.
func (p logProbe) countWrite() {
	if p.proc.isDead() {
		return
	}
	if h := p.proc.host; h.crashAt.Load() > 0 && h.crashAt.Add(-1) == 0 {
		h.world.tracef("%s crashes in the middle of a write", h.name)
		h.crashProcess(p.proc)
	}
}

func (p logProbe) Applied(s *store.Store, index uint64, entry []byte) {
	p.proc.store.Store(s)
	p.proc.host.world.onApplied(p.proc, index, entry)
}

func (p logProbe) Restored(s *store.Store) {
	p.proc.store.Store(s)
	p.proc.host.world.onRestored(p.proc, s)
}
