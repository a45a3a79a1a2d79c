package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/node/hostaddr"
	"shoal.dev/shoal/internal/node/manager"
)

const (
	// recoverTimeout bounds the way from a lost quorum to a swarm that takes changes: the whole state is read and written once.
	recoverTimeout = 2 * time.Minute
	// successorCheckInterval is for how long a manager hears of no leader before it asks whether the swarm goes on without it, and the
	// time between two such questions. An election takes three seconds.
	successorCheckInterval = 10 * time.Second
)

// forceNewCluster makes the swarm one of this manager alone, with all its records, where a majority is lost for good.
// The tasks notice nothing. n.mu is held.
func (n *localNode) forceNewCluster(ctx context.Context, m *member, r swarm.InitRequest) (string, error) {
	if m.manager == nil {
		return "", errdefs.ErrUnavailable.WithMessage(control.NotManager)
	}

	m.mu.Lock()
	old := m.state
	m.mu.Unlock()
	if err := m.manager.CheckQuorumLost(); err != nil {
		return "", err
	}

	next, err := soleManagerState(old, &r)
	if err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(ctx, recoverTimeout)
	defer cancel()
	n.log.Warn("making a new swarm of this manager alone", "node", old.NodeID)
	n.control.Deactivate(control.NoLeader)
	m.cancel()
	<-m.done
	m.mu.Lock()
	old.Lock, next.Lock = m.state.Lock, m.state.Lock // it may have changed until now
	m.mu.Unlock()
	err = manager.Recover(ctx, n.managerConfig(m.dir, &next, m.identity))
	if err == nil {
		err = next.save(m.dir)
	}

	st := &next
	if err != nil {
		st = &old // what is on the disk is the old swarm, or the new one at the address that it has anyway
	}

	restarted, startErr := n.startMembership(st, m.identity.Get())
	if startErr != nil {
		// There is no membership now that could be ended or repaired: the daemon starts anew.
		n.exitForRestart(startErr)
		return "", errors.Join(err, startErr)
	}
	if err != nil {
		return "", err
	}
	if err := restarted.manager.WaitLeading(ctx); err != nil {
		return "", fmt.Errorf("becoming the leader of the new swarm: %w", err)
	}

	return next.NodeID, nil
}

// soleManagerState is what the node remembers once it is the only manager. It keeps its addresses unless others are asked for.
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

// watchForSuccessor asks whether the swarm goes on without this manager: while this one hears of no leader, and when another
// manager has said so. Where another manager was made a swarm of its own, this node is a worker there, and becomes one with
// all its tasks.
func (m *member) watchForSuccessor(ctx context.Context, n *localNode) error {
	for ctx.Err() == nil {
		successor, superseded := m.manager.Successor()
		if !superseded && m.manager.WaitForLeader(ctx, successorCheckInterval) {
			m.recordContact(n, nil)
			select {
			case <-time.After(successorCheckInterval):
			case <-m.manager.Superseded():
			case <-ctx.Done():
			}

			continue
		}

		if ctx.Err() == nil && n.member.Load() == m && m.changingRole.CompareAndSwap(false, true) {
			call := m.callAnyManager
			if superseded {
				call = m.callerFor(successor) // others of the past would say that all is well
			}

			// Not as part of this membership, which it would end.
			n.spawn(func(ctx context.Context) error {
				defer m.changingRole.Store(false)
				err := n.changeRole(ctx, m, swarm.NodeRoleWorker, call)
				if err == nil {
					return nil
				}

				m.recordContact(n, err)
				n.log.Debug("no manager says that the swarm goes on without this one", "node", m.state.NodeID, "error", err)
				if !superseded {
					m.rejoinRaft(ctx, n, err)
				}

				return nil
			})
		}

		if superseded {
			select {
			case <-time.After(roleRetryInterval):
			case <-ctx.Done():
			}
		}
	}

	return nil
}
