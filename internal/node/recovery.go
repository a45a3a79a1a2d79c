package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/node/hostaddr"
	"shoal.dev/shoal/internal/node/manager"
)

const (
	// recoverTimeout bounds recovery from a lost quorum, which reads and writes all records once.
	recoverTimeout = 2 * time.Minute
	// successorCheckInterval is how often a leaderless manager checks whether it has been superseded or demoted. Its
	// node is down until it finds out.
	successorCheckInterval = 2 * time.Second
	// electionPatience delays the first check. It is above the three seconds that an election can take.
	electionPatience = 4 * time.Second
)

// forceNewCluster makes this the only manager of a swarm that has permanently lost its quorum. All records are kept
// and tasks are not affected. n.mu must be held.
func (n *localNode) forceNewCluster(ctx context.Context, m *member, r swarm.InitRequest) (string, error) {
	old := m.copyState()
	next, err := m.planNewCluster(ctx, r)
	if err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(ctx, recoverTimeout)
	defer cancel()

	n.log.Warn("forcing a new cluster with this node as the only manager", "node", old.NodeID)
	n.control.Deactivate(control.NoLeader)
	m.stop()

	old.Lock = m.copyState().Lock // may have changed before the membership stopped
	next.Lock = old.Lock

	err = manager.Recover(ctx, n.managerConfig(m.dir, &next, m.identity))
	if err == nil {
		err = next.save(m.dir)
	}

	st := &next
	if err != nil {
		st = &old // state.json is unchanged; the log is of the old epoch or the new one
	}

	restarted, startErr := n.startMembership(st, m.identity.Get())
	if startErr != nil {
		n.exitForRestart(startErr)
		return "", errors.Join(err, startErr)
	}
	if err != nil {
		return "", err
	}
	if err := restarted.manager.WaitLeading(ctx); err != nil {
		return "", fmt.Errorf("becoming the leader of the new swarm: %w", err)
	}

	if r.AutoLockManagers || r.Spec.EncryptionConfig.AutoLockManagers {
		if err := n.enableAutolock(ctx); err != nil {
			return "", fmt.Errorf("recovered, but not locked; run shoal swarm update --autolock: %w", err)
		}
	}

	return next.NodeID, nil
}

func (n *localNode) enableAutolock(ctx context.Context) error {
	current, err := n.control.Swarm(ctx)
	if err != nil {
		return err
	}

	spec := current.Spec
	spec.EncryptionConfig.AutoLockManagers = true
	return n.control.UpdateSwarm(ctx, current.Version.Index, spec, control.RotateFlags{})
}

// planNewCluster returns the state with which this manager would go on alone, if it may.
func (m *member) planNewCluster(ctx context.Context, r swarm.InitRequest) (state, error) {
	if m.manager == nil {
		return state{}, errdefs.ErrUnavailable.WithMessage(control.NotManager)
	}
	if err := m.manager.CheckQuorumLost(ctx); err != nil {
		return state{}, err
	}

	return soleManagerState(m.copyState(), &r)
}

// soleManagerState returns the state after --force-new-cluster. Addresses change only if the request sets them.
func soleManagerState(st state, r *swarm.InitRequest) (state, error) {
	const clientsDefault = "0.0.0.0:" + hostaddr.DefaultPort
	if r.ListenAddr != "" && r.ListenAddr != clientsDefault {
		listen, err := hostaddr.ResolveListen(r.ListenAddr)
		if err != nil {
			return state{}, err
		}

		st.ListenAddr = listen
	}

	if r.AdvertiseAddr != "" {
		advertise, err := hostaddr.ResolveAdvertise(r.AdvertiseAddr, st.ListenAddr)
		if err != nil {
			return state{}, err
		}

		st.AdvertiseAddr = advertise
	}

	if r.DataPathAddr != "" {
		addr, err := hostaddr.ResolveDataPath(r.DataPathAddr)
		if err != nil {
			return state{}, err
		}

		st.DataPathAddr = addr
	}

	st.Managers = []swarm.Peer{{NodeID: st.NodeID, Addr: st.AdvertiseAddr}}
	return st, nil
}

// watchForSuccessor turns this manager into a worker, with its tasks, if it was demoted while cut off, or
// --force-new-cluster ran on another manager. While it is leaderless or superseded, it keeps asking for a certificate;
// getting a worker's confirms the change.
func (m *member) watchForSuccessor(ctx context.Context, n *localNode) error {
	for ctx.Err() == nil {
		successor, superseded := m.manager.Successor()
		if !superseded && m.manager.WaitForLeader(ctx, successorCheckInterval) {
			m.recordContact(n, nil)
			select {
			case <-wait.Tick(successorCheckInterval):
			case <-m.manager.Superseded():
			case <-ctx.Done():
			}

			continue
		}

		if !superseded && m.manager.LeaderlessFor() < electionPatience {
			continue
		}

		if ctx.Err() == nil && n.member.Load() == m && m.changingRole.CompareAndSwap(false, true) {
			call := m.callAnyManager
			if superseded {
				call = m.callerFor(successor) // managers of the old epoch would renew it as a manager
			}

			// Run outside this membership, because changeRole stops it and waits for it. The calls still end with it,
			// or --force-new-cluster would wait for a dial to a dead manager.
			n.spawn(func(context.Context) error {
				defer m.changingRole.Store(false)

				err := n.changeRole(ctx, m, swarm.NodeRoleWorker, call)
				if err == nil {
					return nil
				}

				m.recordContact(n, err)
				n.log.Debug("found no newer epoch of the swarm", "node", m.state.NodeID, "error", err)
				if !superseded {
					m.rejoinRaft(ctx, n, err)
				}

				return nil
			})
		}

		if superseded {
			_ = wait.Sleep(ctx, roleRetryInterval)
		}
	}

	return nil
}
