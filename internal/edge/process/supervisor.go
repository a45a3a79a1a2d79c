package process

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/lib/timerslack"
	"shoal.dev/shoal/internal/lib/wait"
)

// checkInterval is how often the supervisor checks that the edge runs and that its program is unchanged.
const checkInterval = time.Second

// maxTimeouts is how many calls in a row an edge may leave unanswered before it is killed. That takes half a minute,
// which a merely busy one does not need.
const maxTimeouts = 5

// inheritedEnv lists the daemon's variables that the edge gets. Others, such as HTTPS_PROXY, may hold passwords.
var inheritedEnv = []string{"GODEBUG", "GOMAXPROCS", "GOMEMLIMIT", "SSL_CERT_DIR", "SSL_CERT_FILE", "TZ"}

// Supervisor keeps a node's edge running with the desired configuration. Until the first [Supervisor.Apply] it leaves
// the edge of an earlier daemon alone. It is safe for concurrent use.
type Supervisor struct {
	program   string
	control   string
	log       *slog.Logger
	timeout   time.Duration // of one call
	wake      chan struct{} // capacity 1
	accessLog logReceivers
	traffic   trafficReceiver

	mu      sync.Mutex
	known   bool              // Apply has been called
	desired *httproute.Config // nil means no edge
	failing bool              // no edge accepted the last configuration
	synced  bool              // health describes an edge that should run
	health  httproute.Health
	busy    []string // see BusyTasks

	syncMu   sync.Mutex        // held during sync
	applied  *httproute.Config // guarded by syncMu
	instance string            // the edge that has applied; guarded by syncMu
	timeouts int               // calls in a row; guarded by syncMu
	delay    handoverDelay     // guarded by syncMu
}

// NewSupervisor returns a supervisor for the program shoal-edge, with its control socket at the given path.
func NewSupervisor(program, control string, log *slog.Logger) *Supervisor {
	return &Supervisor{
		program:   program,
		control:   control,
		log:       log,
		timeout:   callTimeout,
		wake:      make(chan struct{}, 1),
		accessLog: logReceivers{log: log, conns: map[string]*net.UnixConn{}},
		traffic:   trafficReceiver{news: make(chan struct{}, 1)},
	}
}

// Apply starts or reconfigures the edge, or stops it if c is nil. A healthy edge uses c when Apply returns. A failing
// one is left to [Supervisor.Run], so that it does not hold up the node's tasks.
func (s *Supervisor) Apply(c *httproute.Config) {
	s.mu.Lock()
	unchanged := s.known && c == s.desired
	failing := s.failing
	s.known = true
	s.desired = c
	s.mu.Unlock()

	if unchanged {
		return
	}
	if !failing {
		s.sync()
	}

	wait.Wake(s.wake)
}

// Health returns the result of the latest check.
func (s *Supervisor) Health() httproute.Health {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !s.synced {
		return httproute.Health{Problem: httproute.Starting}
	}
	return s.health
}

// BusyTasks returns the IDs of the tasks that the edge no longer routes to, but still has open requests with. A
// failing edge has none.
func (s *Supervisor) BusyTasks() []string {
	s.mu.Lock()
	hadBusyTasks := len(s.busy) > 0
	s.mu.Unlock()

	// Only a new configuration adds to the list, so an empty one needs no call.
	if !hadBusyTasks {
		return nil
	}

	s.sync()

	s.mu.Lock()
	defer s.mu.Unlock()
	return s.busy
}

// Run restarts the edge if it exits or hangs and replaces it if its program changes, until ctx is done. The edge keeps
// running. On a node without an edge, Run only waits.
func (s *Supervisor) Run(ctx context.Context) error {
	defer s.accessLog.close()
	defer s.traffic.ensure(s.control, "", nil)

	var check <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake:
		case <-check:
			check = nil
			s.sync()
		}

		s.mu.Lock()
		if check == nil && (s.desired != nil || s.failing) {
			check = time.After(checkInterval)
		}
		s.mu.Unlock()
	}
}

// sync brings the edge to the desired state and records its health.
func (s *Supervisor) sync() {
	s.syncMu.Lock()
	defer s.syncMu.Unlock()

	s.mu.Lock()
	desired := s.desired
	s.mu.Unlock()

	var edge response
	var err error
	if desired == nil {
		err = s.stopEdge()
	} else {
		edge, err = s.ensureEdge(desired)
	}

	s.traffic.ensure(s.control, s.instance, desired)

	health := edge.Health
	s.applied = desired
	if err != nil {
		s.applied = nil
		edge.BusyTasks = nil
		health.Problem = err.Error()
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if health.Problem != "" && health.Problem != s.health.Problem {
		s.log.Error("the edge is failing", "error", health.Problem)
	}

	s.failing = err != nil
	s.health = health
	s.busy = edge.BusyTasks
	s.synced = desired != nil
}

func (s *Supervisor) stopEdge() error {
	if _, err := os.Stat(s.control); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if _, err := s.call(request{Op: opStop}); err != nil && !errors.Is(err, errNotRunning) {
		return err
	}

	_ = os.Remove(CountsPath(s.control)) // the edge of version 0.2.0 has none
	return os.Remove(s.control)
}

func (s *Supervisor) ensureEdge(c *httproute.Config) (response, error) {
	resp, err := s.call(request{Op: opSync})
	s.accessLog.ensure(s.control, resp.Instance)
	if err == nil && (c != s.applied || resp.Instance != s.instance) {
		resp, err = s.call(s.newSyncRequest(c, resp))
		s.instance = resp.Instance
	}
	if errors.Is(err, errNotRunning) {
		return response{}, s.startEdge(c)
	}

	installed, statErr := identifyProgram(s.program)
	if resp.Program == "" || statErr != nil || resp.Program == installed {
		return resp, err
	}
	if err == nil && s.delay.holds(c, s.Traffic(), time.Now()) {
		return resp, nil
	}

	if startErr := s.startEdge(c); startErr != nil {
		resp.Health.Problem = "the former version keeps serving: " + startErr.Error()
		return resp, err
	}

	return response{}, nil
}

// newSyncRequest returns the request that gives c to the edge that has responded. An edge outlives the upgrade of
// shoald, and until it is replaced, one that would ignore a route's restrictions gets no route.
func (s *Supervisor) newSyncRequest(c *httproute.Config, edge response) request {
	switch {
	case !edge.Extended:
		return request{Op: opSync, Config: &httproute.Config{}}
	case s.applied == nil || edge.Instance == "" || edge.Instance != s.instance:
		return request{Op: opSync, Config: c}
	}
	return request{Op: opSync, Change: httproute.Diff(s.applied, c)}
}

func (s *Supervisor) call(req request) (response, error) {
	conn, err := dialControl(s.control)
	if err != nil {
		return response{}, err
	}
	defer conn.Close()

	_ = conn.SetDeadline(time.Now().Add(s.timeout)) // fails only on a closed connection
	resp, err := call(conn, req)
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		s.timeouts = 0
		return resp, err
	}

	s.timeouts++
	if s.timeouts == maxTimeouts {
		s.timeouts = 0
		s.log.Error("killing the edge, which does not respond")
		err = errors.Join(err, s.killPeer(conn))
	}

	return resp, err
}

// killPeer kills the edge that listens at the other end of conn. An earlier daemon may have started it.
func (s *Supervisor) killPeer(conn *net.UnixConn) error {
	fd, err := descriptorOf(conn)
	if err != nil {
		return err
	}

	peer, err := syscall.GetsockoptUcred(fd, syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	if err != nil {
		return err
	}

	// If an edge hung before it could claim the socket, the ID is its predecessor's and may have been reused.
	command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", peer.Pid))
	if !strings.HasSuffix(string(command), "\x00-control\x00"+s.control+"\x00") {
		return errors.New("its process is unknown: kill shoal-edge by hand")
	}

	return syscall.Kill(int(peer.Pid), syscall.SIGKILL)
}

// startEdge starts an edge, which replaces any running one, and waits until it has the sockets.
func (s *Supervisor) startEdge(c *httproute.Config) error {
	config, err := json.Marshal(c)
	if err != nil {
		return err
	}

	cmd := exec.Command(s.program, "-control", s.control)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return !slices.Contains(inheritedEnv, name)
	})
	cmd.Stdin = bytes.NewReader(config)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}

	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := timerslack.Without(cmd.Start); err != nil {
		return fmt.Errorf("%w: install shoal-edge beside shoald", err)
	}

	kill := func() { _ = cmd.Process.Kill() } // it may have exited already
	timeout := time.AfterFunc(startTimeout, kill)
	defer timeout.Stop()

	var resp response
	if err := readMessage(stdout, &resp); err != nil || resp.Error != "" {
		kill()
		return fmt.Errorf("shoal-edge did not start: %w", cmp.Or(resp.err(), cmd.Wait(), err))
	}

	s.instance = resp.Instance
	s.accessLog.ensure(s.control, resp.Instance)
	s.log.Info("started the edge", "pid", cmd.Process.Pid)
	go func() {
		if err := cmd.Wait(); err != nil {
			s.log.Error("the edge exited", "pid", cmd.Process.Pid, "error", err)
		}
	}()

	return nil
}
