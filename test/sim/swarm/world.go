package swarm

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/test/sim"
)

// world holds the state of one run.
type world struct {
	opts  runOptions
	seed  uint64
	start time.Time
	net   *fabric
	hosts []*host
	hist  history

	mu         sync.Mutex
	trace      []string
	violations []string
	audit      *sim.Audit
	log        map[uint64][sha256.Size]byte // hashes of committed entries, by index
	joinToken  swarm.JoinTokens
	forcing    *host // the host that is running --force-new-cluster
	stats      runStats
	onCommit   func(*store.Snapshot) // called with mu held
	dumps      atomic.Int32          // runs of a backup's dump hook
	closed     atomic.Bool
	close      func()

	stopPolling func()
}

func (w *world) tracef(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.traceLocked(fmt.Sprintf(format, args...))
}

func (w *world) traceLocked(text string) {
	w.trace = append(w.trace, fmt.Sprintf("%9.3fs %s", time.Since(w.start).Seconds(), text))
}

// failf records a violation. The run continues, so that it shuts down cleanly.
func (w *world) failf(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.failLocked(fmt.Sprintf(format, args...))
}

func (w *world) failLocked(text string) {
	if len(w.violations) < maxViolations {
		w.violations = append(w.violations, text)
		w.traceLocked("VIOLATION: " + text)
	}
}

func (w *world) hasFailed() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.violations) > 0
}

// maxViolations limits how many violations are kept. The first usually shows the cause.
const maxViolations = 5

// onApplied audits each new log entry and checks that all managers apply the same entry at each index.
func (w *world) onApplied(proc *process, index uint64, entry []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if proc.isDead() || proc.host.superseded || w.closed.Load() {
		return
	}

	sum := sha256.Sum256(entry)
	if have, ok := w.log[index]; ok {
		if have != sum {
			w.failLocked(fmt.Sprintf("%s disagrees with other managers about entry %d", proc.host.name, index))
		}

		return
	}

	if index <= w.audit.Index() {
		return // from before --force-new-cluster
	}

	w.log[index] = sum
	w.stats.Entries++
	w.audit.Apply(index, entry)
	if w.onCommit != nil {
		w.onCommit(w.audit.Snapshot())
	}
}

// onRestored restarts the audit from the survivor's snapshot after --force-new-cluster.
func (w *world) onRestored(proc *process, s *store.Store) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.forcing != proc.host || proc.isDead() {
		return
	}

	w.forcing = nil
	clear(w.log)
	if err := w.audit.Rebase(s); err != nil {
		w.failLocked(fmt.Sprintf("reading the state of %s: %v", proc.host.name, err))
	}
}

// snapshot returns the committed state.
func (w *world) snapshot() *store.Snapshot {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.audit.Snapshot()
}

// runningHosts returns the hosts whose daemon is running.
func (w *world) runningHosts() []*host {
	var out []*host
	for _, h := range w.hosts {
		if h.daemon() != nil {
			out = append(out, h)
		}
	}

	return out
}

// call sends a request to a host and records the result in the trace.
func (w *world) call(h *host, timeout time.Duration, method, path string, body any) (response, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	resp, err := h.request(ctx, method, path, body)
	switch {
	case err != nil:
		w.tracef("%s: %s %s: %v", h.name, method, path, err)
	case resp.status >= 300:
		w.tracef("%s: %s %s: %d %s", h.name, method, path, resp.status, resp.message())
	default:
		w.tracef("%s: %s %s", h.name, method, path)
	}

	return resp, err
}

// membershipTimeout bounds init, join and leave requests.
const membershipTimeout = 40 * time.Second

// initSwarm runs `swarm init` on a host, with --force-new-cluster if force is set.
func (w *world) initSwarm(h *host, force bool) error {
	r := swarm.InitRequest{ListenAddr: "0.0.0.0:2377", AdvertiseAddr: h.ip + ":2377", ForceNewCluster: force}
	r.Spec.CAConfig.NodeCertExpiry = w.opts.CertValidity
	resp, err := w.call(h, membershipTimeout, http.MethodPost, "/swarm/init", r)
	if err == nil && resp.status != http.StatusOK {
		err = fmt.Errorf("%d %s", resp.status, resp.message())
	}
	if err != nil {
		return err
	}

	return w.readMembership(h)
}

// readMembership fetches the host's node ID and, the first time, the join tokens.
func (w *world) readMembership(h *host) error {
	ctx, cancel := context.WithTimeout(context.Background(), membershipTimeout)
	defer cancel()

	var info struct{ Swarm swarm.Info }
	if err := h.get(ctx, "/info", &info); err != nil {
		return err
	}

	h.setID(info.Swarm.NodeID)
	w.mu.Lock()
	known := w.joinToken.Worker != ""
	w.mu.Unlock()
	if known {
		return nil
	}

	var s swarm.Swarm
	if err := h.get(ctx, "/swarm", &s); err != nil {
		return err
	}

	w.mu.Lock()
	w.joinToken = s.JoinTokens
	w.mu.Unlock()
	return nil
}

// join joins h to the swarm through the given hosts.
func (w *world) join(h *host, manager bool, through ...*host) error {
	w.mu.Lock()
	token := w.joinToken.Worker
	if manager {
		token = w.joinToken.Manager
	}
	w.mu.Unlock()

	r := swarm.JoinRequest{ListenAddr: "0.0.0.0:2377", AdvertiseAddr: h.ip + ":2377", JoinToken: token}
	for _, t := range through {
		r.RemoteAddrs = append(r.RemoteAddrs, t.ip+":2377")
	}

	resp, err := w.call(h, membershipTimeout, http.MethodPost, "/swarm/join", r)
	if err == nil && resp.status != http.StatusOK &&
		!strings.Contains(resp.message(), "will continue in the background") {
		err = fmt.Errorf("%d %s", resp.status, resp.message())
	}
	if err != nil {
		return err
	}

	return w.readMembership(h)
}

// logger returns the logger of a host's daemon.
func (w *world) logger(h *host) *slog.Logger {
	if w.opts.Log == nil {
		return slog.New(slog.DiscardHandler)
	}

	return w.opts.Log.With("host", h.name)
}
