package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

const (
	// roleRetryInterval is the delay after a failed role change or Raft join.
	roleRetryInterval = time.Second
	// raftJoinTimeout bounds one attempt to join the Raft group, which includes transferring all records.
	raftJoinTimeout = time.Minute
)

// onRole starts a role change if the desired role differs from the current one. It retries on its own, because a
// manager removed from the Raft group may receive no further updates.
func (m *member) onRole(n *localNode, want swarm.NodeRole) {
	if want == "" {
		return
	}

	m.desiredRole.Store(&want)
	if want == m.state.Role || !m.changingRole.CompareAndSwap(false, true) {
		return
	}

	n.spawn(func(ctx context.Context) error {
		defer m.changingRole.Store(false)
		defer m.roleError.Store(nil)

		for *m.desiredRole.Load() != m.state.Role {
			err := n.changeRole(ctx, m, *m.desiredRole.Load(), m.callAnyManager)
			if err == nil || ctx.Err() != nil {
				return nil
			}

			m.recordRoleError(n, err)
			m.rejoinRaft(ctx, n, err)
			select {
			case <-time.After(roleRetryInterval):
			case <-m.done:
				return nil
			case <-ctx.Done():
				return nil
			}
		}

		return nil
	})
}

// recordRoleError records why a role change failed, and warns when the reason changes.
func (m *member) recordRoleError(n *localNode, err error) {
	if errors.Is(err, errRoleNotGranted) {
		n.log.Debug("role change is pending", "node", m.state.NodeID, "again", roleRetryInterval, "error", err)
		return
	}

	reason := err.Error()
	if old := m.roleError.Swap(&reason); old == nil || *old != reason {
		n.log.Warn("role change is pending", "node", m.state.NodeID, "again", roleRetryInterval, "error", err)
	}
}

// roleErrorMessage explains why a role change is stuck, or returns "" if none is.
func (m *member) roleErrorMessage() string {
	reason := m.roleError.Load()
	if reason == nil {
		return ""
	}

	return fmt.Sprintf("This node cannot become a %s yet: %s. It keeps trying.", *m.desiredRole.Load(), *reason)
}

// errRoleNotGranted means that the renewed certificate does not have the requested role.
var errRoleNotGranted = errors.New("the swarm still counts on this node")

// changeRole promotes or demotes this node without stopping its tasks: it obtains a certificate for the new role and
// restarts the membership. On failure the node keeps its old role.
func (n *localNode) changeRole(ctx context.Context, m *member, want swarm.NodeRole, call callFunc) error {
	if want == swarm.NodeRoleManager {
		if err := n.checkPortFree(m.state.ListenAddr); err != nil {
			return err
		}
	}

	role, err := m.renewCertificate(ctx, call)
	if err != nil {
		return fmt.Errorf("getting a certificate: %w", err)
	}
	if role != want {
		return fmt.Errorf("%w as a %s", errRoleNotGranted, role)
	}

	n.mu.Lock()
	defer n.mu.Unlock()

	if n.member.Load() != m {
		return nil // the node has left in the meantime
	}

	m.stop()
	prev := m.copyState()
	st := prev

	var next *member
	err = st.switchRole(want, m.dir, m.identity.Get())
	if err == nil {
		next, err = n.startMembership(&st, m.identity.Get())
	}
	if err != nil {
		return errors.Join(err, n.restoreMembership(&prev, m))
	}

	n.log.Info("the node changed its role", "node", st.NodeID, "role", want)
	if next.manager != nil {
		n.spawn(func(ctx context.Context) error {
			next.retryJoinRaft(ctx, n)
			return nil
		})
	}

	return nil
}

// checkPortFree returns an error if the swarm port cannot be opened. On a worker, another program may be using it.
func (n *localNode) checkPortFree(addr string) error {
	l, err := n.machine.listen(addr)
	if l == nil && err == nil {
		l, err = net.Listen("tcp", addr)
	}
	if err != nil {
		return fmt.Errorf("the swarm's port: %w", err)
	}

	return l.Close()
}

// restoreMembership restarts the previous membership after a failed role change.
func (n *localNode) restoreMembership(prev *state, m *member) error {
	err := prev.saveWithIdentity(m.dir, m.identity.Get())
	if err == nil {
		_, err = n.startMembership(prev, m.identity.Get())
	}
	if err != nil {
		n.exitForRestart(err)
	}

	return err
}

// exitForRestart makes the daemon exit so that systemd restarts it. It is the last resort when a stopped membership
// cannot be started again.
func (n *localNode) exitForRestart(cause error) {
	n.spawn(func(context.Context) error { return fmt.Errorf("resuming the swarm membership: %w", cause) })
}
