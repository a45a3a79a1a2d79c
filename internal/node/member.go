package node

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/monitor/history"
	"shoal.dev/shoal/internal/node/imageshare"
	"shoal.dev/shoal/internal/node/manager"
	"shoal.dev/shoal/internal/volume/keeper"
)

// labelTaskID is the label of task containers; see package agent.
const labelTaskID = "com.docker.swarm.task.id"

// member runs the node's membership in a swarm. A change of role or address stops it and starts a new one.
type member struct {
	dir      string
	identity *pki.Holder
	manager  *manager.Manager // nil on a worker
	agent    atomic.Pointer[agent.Agent]
	keeper   *keeper.Keeper // nil on a simulated machine
	history  *history.Store

	imageShare *imageshare.Node // nil on a simulated machine

	mu    sync.Mutex // guards state's Managers, Nodes, Lock, HasLog and Creating; its other fields never change
	state state

	// The agent's connection to a manager.
	link            atomic.Pointer[link.Link] // nil until the first connection
	connectAttempts atomic.Uint32             // since the last success
	nextManager     atomic.Uint32             // rotates through state.Managers
	refusal         refusal
	isClone         atomic.Bool                   // a manager has refused this machine as one
	clockAhead      atomic.Pointer[time.Duration] // relative to the manager, at the last heartbeat

	// Fallback addresses; see fallback.go.
	nodeAddrs    atomic.Pointer[[]string]
	nodesChanged chan struct{} // capacity 1
	nextFallback atomic.Uint32

	// Role changes.
	changingRole atomic.Bool
	desiredRole  atomic.Pointer[swarm.NodeRole]
	roleError    atomic.Pointer[string] // why the change is stuck, or nil

	// Certificate renewal.
	renewMu  yieldingMutex // held during a renewal
	renewNow chan struct{} // capacity 1; triggers an early renewal
	certs    certState

	cancel context.CancelFunc
	done   chan struct{}
	err    error // result of run; valid once done is closed
}

// copyState returns a copy of the current state.
func (m *member) copyState() state {
	m.mu.Lock()
	defer m.mu.Unlock()

	return m.state
}

// stop stops the membership and waits for it to exit. Tasks keep running.
func (m *member) stop() {
	m.cancel()
	<-m.done
}

func (n *localNode) swarmDir() string { return filepath.Join(n.cfg.DataRoot, "swarm") }

// manager returns the running manager, or nil if this node is not one.
func (n *localNode) manager() *manager.Manager {
	if m := n.member.Load(); m != nil {
		return m.manager
	}

	return nil
}

// requireManager returns the running manager, or the reason why this node is not one.
func (n *localNode) requireManager() (*manager.Manager, error) {
	switch m, suspended := n.member.Load(), n.suspended.Load(); {
	case suspended != nil:
		return nil, errdefs.ErrUnavailable.WithMessage(suspended.suspensionReason())
	case m == nil:
		return nil, errdefs.ErrUnavailable.WithMessage(control.NotInSwarm)
	case m.manager == nil:
		return nil, errdefs.ErrUnavailable.WithMessage(control.NotManager)
	default:
		return m.manager, nil
	}
}

// resumeMembership starts the membership saved by the daemon's previous run, if any.
func (n *localNode) resumeMembership(ctx context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()

	st, err := n.loadOrRestoreState()
	if err != nil {
		n.suspendDamaged(&state{}, err)
		return nil
	}
	if st == nil {
		return nil
	}

	if st.Creating {
		n.log.Warn(`"swarm init" was interrupted and is undone: run it again`)
		return clearSwarmDir(n.swarmDir())
	}

	if st.isLocked() {
		n.suspendUntilUnlock(st)
		return nil
	}

	id, err := n.loadOrRestoreIdentity(st)
	if err != nil {
		n.suspendDamaged(st, err)
		return nil
	}

	var m *member
	err = n.retryWithReserve(ctx, func() (err error) {
		m, err = n.startMembership(st, id)
		return err
	})
	switch {
	case err == nil:
		m.resumeJoinRaft(n)
	case errors.Is(err, consensus.ErrDamaged):
		n.suspendDamaged(st, err)
		return nil
	}

	return err
}

// startMembership starts a membership whose state and identity are already on disk. n.mu must be held.
func (n *localNode) startMembership(st *state, id *pki.Identity) (*member, error) {
	m := &member{
		state:        *st,
		dir:          n.swarmDir(),
		identity:     pki.NewHolder(id),
		history:      history.New(n.historyDir(), n.budget.History, n.log),
		renewNow:     make(chan struct{}, 1),
		nodesChanged: make(chan struct{}, 1),
		done:         make(chan struct{}),
	}
	if st.Role == swarm.NodeRoleManager {
		var err error
		m.manager, err = n.openManager(m.dir, st, m.identity, m.history)
		if err != nil {
			return nil, err
		}
	}

	port := link.NewPort(n.listenForPeers, m.identity, n.log)
	m.keeper = n.newKeeper(m, port)
	m.imageShare = n.newImageShare(m, port)
	n.member.Store(m)
	if m.manager == nil {
		n.control.Deactivate(control.NotManager)
	} else {
		n.control.Activate(m.manager.Backend())
	}

	ctx, cancel := context.WithCancel(context.Background())
	m.cancel = cancel

	go func() {
		defer close(m.done)
		defer m.history.Close()

		m.err = m.run(ctx, n)
	}()

	// The membership stops with the daemon. If it fails, the daemon exits and systemd restarts it; containers are not
	// affected.
	n.spawn(func(daemonCtx context.Context) error {
		select {
		case <-daemonCtx.Done():
			if m.manager != nil {
				m.manager.HandOver(ctx)
			}

			m.stop()
			if err := m.announceStop(n); err != nil {
				n.log.Warn("no manager was told that this daemon stops: its tasks are replaced in seconds",
					"error", err)
			}

			return nil
		case <-m.done:
		}

		if errors.Is(m.err, consensus.ErrDamaged) { // a restart would fail at the same entry
			n.suspendFailed(m)
			return nil
		}
		if m.err != nil && ctx.Err() == nil {
			return fmt.Errorf("the membership in the swarm failed: %w", m.err)
		}

		return nil
	})

	return m, nil
}

// suspendFailed suspends the node after m has exited with a damaged log, unless m has been replaced meanwhile.
func (n *localNode) suspendFailed(m *member) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.member.Load() == m {
		st := m.copyState()
		n.suspendDamaged(&st, m.err)
		n.member.Store(nil)
	}
}

// run runs the agent, the manager if there is one, and their helpers until ctx is done.
func (m *member) run(ctx context.Context, n *localNode) error {
	group, ctx := errgroup.WithContext(ctx)
	if m.manager != nil {
		group.Go(func() error { return m.manager.Run(ctx) })
		group.Go(func() error { return m.watchForSuccessor(ctx, n) })
		group.Go(func() error { return m.watchUnlockKey(ctx, n) })
		group.Go(func() error { return m.recordHasLog(ctx, n) })
	}

	host, _, _ := net.SplitHostPort(m.state.AdvertiseAddr)
	disk := newDiskMonitor(n, m)
	group.Go(func() error { return disk.Run(ctx) })

	var volumes agent.Volumes
	if m.keeper != nil {
		volumes = m.keeper
		group.Go(func() error { return m.keeper.Run(ctx) })
	}

	var peers agent.Peers
	if m.imageShare != nil {
		peers = m.imageShare
		defer m.imageShare.Close()
	}

	a := agent.New(agent.Config{
		NodeID:     m.state.NodeID,
		Addr:       host,
		Engine:     n.engine,
		Network:    hostNetwork{n},
		Host:       agentHost{node: n, member: m, disk: disk},
		Membership: agentMembership{node: n, member: m},
		Volumes:    volumes,
		Peers:      peers,
		Helpers:    &n.helpers,
		KeptImages: n.machine.Kept,
		FetchBlobs: n.fetchBlobs,
		OnUsage:    (&usageRecorder{node: n, member: m}).record,
		StateDir:   m.dir,
		Boot:       n.describeBoot,
		Uplink:     func() cluster.Uplink { return m.describeUplink(n) },
		DiskFault:  func() usage.DiskFault { return n.inspectDisk().Fault },
		DiskFilled: disk.Filled(),
		WentDown:   watchReboots(n.cfg.ExecRoot),
		Edge:       n.machine.Edge,
		Memory:     n.machine.Memory,
		Log:        n.log,

		UnsupportedLimits: n.machine.UnsupportedLimits,
		CountOutsideData:  n.machine.CountOutsideData,
		ListProcesses:     n.machine.ListProcesses,
		ListConnections:   n.machine.ListConnections,
		ResetConnection:   n.machine.ResetConnection,
		DialTask:          n.machine.DialTask,
	})
	m.agent.Store(a)
	group.Go(func() error { return a.Run(ctx) })
	group.Go(func() error { return m.runRenewals(ctx, n) })
	group.Go(func() error { return m.renewIfPostdated(ctx, n) })
	group.Go(func() error { return m.persistNodeAddrs(ctx, n) })

	return group.Wait()
}

// describe returns the node description with its TLS info.
func (m *member) describe(ctx context.Context, n *localNode) swarm.NodeDescription {
	d := n.describe(ctx)
	d.TLSInfo = m.identity.Get().TLSInfo()
	return d
}

// saveManagers stores the list of managers for reconnects and restarts. It shuffles the list, so that agents spread
// over the managers.
func (m *member) saveManagers(n *localNode, managers []swarm.Peer) {
	if len(managers) == 0 {
		return
	}

	managers = slices.Clone(managers)
	rand.Shuffle(len(managers), func(i, j int) { managers[i], managers[j] = managers[j], managers[i] })

	m.mu.Lock()
	defer m.mu.Unlock()

	m.state.Managers = managers
	if err := m.state.save(m.dir); err != nil {
		n.log.Warn("failed to save the list of managers", "error", err)
	}
}

// createMembership saves a new membership and starts it. seed, if not nil, writes the initial Raft log. The directory
// is cleared first, in case an earlier attempt crashed, and again on failure.
func (n *localNode) createMembership(st *state, id *pki.Identity, seed func() error) (*member, error) {
	err := clearSwarmDir(n.swarmDir())
	if err == nil && seed != nil {
		err = seed()
	}

	if err == nil {
		err = errors.Join(st.writeIdentity(n.swarmDir(), id), st.save(n.swarmDir()))
	}

	if err == nil {
		var m *member
		m, err = n.startMembership(st, id)
		if err == nil {
			return m, nil
		}
	}

	return nil, errors.Join(err, clearSwarmDir(n.swarmDir()))
}

// abortMembership undoes createMembership.
func (n *localNode) abortMembership(m *member) error {
	n.control.Deactivate(control.NotInSwarm)
	m.stop()
	n.member.Store(nil)
	return clearSwarmDir(n.swarmDir())
}
