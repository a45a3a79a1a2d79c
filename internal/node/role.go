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
	// renewTimeout bounds one try to get a certificate.
	renewTimeout = 15 * time.Second
	// renewRetryInterval is the wait after a try that failed, on average: the nodes of a swarm that could ask nobody do not all ask at once. A certificate is renewed weeks before it ends, so there is time.
	renewRetryInterval = time.Minute
	// roleRetryInterval is the wait after a change of role that failed, and before the leader looks again at managers to dismiss.
	roleRetryInterval = time.Second
	// raftJoinTimeout bounds a promoted node's way into the consensus: it gets the whole state first.
	raftJoinTimeout = time.Minute
)

// onRole starts a change of role when the swarm wants another one than the node has. It goes on trying without being
// told again: a manager that was taken out of the consensus may hear nothing more from the swarm.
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

// recordRoleError notes why the node's role is not changed yet, and says it once.
func (m *member) recordRoleError(n *localNode, err error) {
	if errors.Is(err, errRoleNotGranted) {
		n.log.Debug("the node's role is not changed yet", "node", m.state.NodeID, "again", roleRetryInterval, "error", err)
		return
	}
	reason := err.Error()
	if old := m.roleError.Swap(&reason); old == nil || *old != reason {
		n.log.Warn("the node's role is not changed yet", "node", m.state.NodeID, "again", roleRetryInterval, "error", err)
	}
}

// roleErrorMessage says why the node has not got the role yet that the swarm wants for it; "" if nothing is in the way.
func (m *member) roleErrorMessage() string {
	reason := m.roleError.Load()
	if reason == nil {
		return ""
	}
	return fmt.Sprintf("This node is to become a %s and cannot yet: %s. It goes on trying.", *m.desiredRole.Load(), *reason)
}

// errRoleNotGranted is a swarm's answer to a node that asks for another role than it shall have.
var errRoleNotGranted = errors.New("the swarm still counts on this node")

// changeRole makes a worker a manager, or the reverse, without stopping a task: the membership is ended and begun again
// with a certificate of the new role. Where that fails the node goes on as what it was.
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
		return nil // it left meanwhile
	}

	m.cancel()
	<-m.done
	m.mu.Lock()
	prev, st := m.state, m.state
	m.mu.Unlock()
	var next *member
	if err = st.switchRole(want, m.dir, m.identity.Get()); err == nil {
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

// checkPortFree says why the port that a manager listens on cannot be opened. On a worker's host others may use it.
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

// restoreMembership takes up again the membership that ended for a change of role that failed.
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

// exitForRestart ends the daemon, for systemd to start it again: there is no membership now that could be ended or repaired.
func (n *localNode) exitForRestart(cause error) {
	n.spawn(func(context.Context) error { return fmt.Errorf("taking up the membership in the swarm: %w", cause) })
}
