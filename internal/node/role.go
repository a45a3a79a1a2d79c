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
	// renewAgain is the wait after a try that failed, on average: the nodes of a swarm that could ask nobody do not all ask at once. A certificate is renewed weeks before it ends, so there is time.
	renewAgain = time.Minute
	// roleAgain is the wait after a change of role that failed, and before the leader looks again at managers to dismiss.
	roleAgain = time.Second
	// enlistTimeout bounds a promoted node's way into the consensus: it gets the whole state first.
	enlistTimeout = time.Minute
)

// onRole starts a change of role when the swarm wants another one than the node has. It goes on trying without being
// told again: a manager that was taken out of the consensus may hear nothing more from the swarm.
func (m *member) onRole(n *Node, want swarm.NodeRole) {
	if want == "" {
		return
	}

	m.want.Store(&want)
	if want == m.st.Role || !m.changing.CompareAndSwap(false, true) {
		return
	}

	n.run(func(ctx context.Context) error {
		defer m.changing.Store(false)
		defer m.hindrance.Store(nil)
		for *m.want.Load() != m.st.Role {
			err := n.changeRole(ctx, m, *m.want.Load(), m.askAny)
			if err == nil || ctx.Err() != nil {
				return nil
			}

			m.hinder(n, err)
			m.voteAgain(ctx, n, err)
			select {
			case <-time.After(roleAgain):
			case <-m.done:
				return nil
			case <-ctx.Done():
				return nil
			}
		}

		return nil
	})
}

// hinder notes why the node's role is not changed yet, and says it once.
func (m *member) hinder(n *Node, err error) {
	if errors.Is(err, errCountedOn) {
		n.log.Debug("the node's role is not changed yet", "node", m.st.NodeID, "again", roleAgain, "error", err)
		return
	}
	why := err.Error()
	if old := m.hindrance.Swap(&why); old == nil || *old != why {
		n.log.Warn("the node's role is not changed yet", "node", m.st.NodeID, "again", roleAgain, "error", err)
	}
}

// hindered says why the node has not got the role yet that the swarm wants for it; "" if nothing is in the way.
func (m *member) hindered() string {
	why := m.hindrance.Load()
	if why == nil {
		return ""
	}
	return fmt.Sprintf("This node is to become a %s and cannot yet: %s. It goes on trying.", *m.want.Load(), *why)
}

// errCountedOn is a swarm's answer to a node that asks for another role than it shall have.
var errCountedOn = errors.New("the swarm still counts on this node")

// changeRole makes a worker a manager, or the reverse, without stopping a task: the membership is ended and begun again
// with a certificate of the new role. Where that fails the node goes on as what it was.
func (n *Node) changeRole(ctx context.Context, m *member, want swarm.NodeRole, ask asker) error {
	if want == swarm.NodeRoleManager {
		if err := n.tryPort(m.st.ListenAddr); err != nil {
			return err
		}
	}

	role, err := m.renew(ctx, ask)
	if err != nil {
		return fmt.Errorf("getting a certificate: %w", err)
	}
	if role != want {
		return fmt.Errorf("%w as a %s", errCountedOn, role)
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	if n.member.Load() != m {
		return nil // it left meanwhile
	}

	m.cancel()
	<-m.done
	m.mu.Lock()
	was, st := m.st, m.st
	m.mu.Unlock()
	var next *member
	if err = st.becomes(want, m.dir, m.identity.Get()); err == nil {
		next, err = n.start(&st, m.identity.Get())
	}
	if err != nil {
		return errors.Join(err, n.stay(&was, m))
	}

	n.log.Info("the node changed its role", "node", st.NodeID, "role", want)
	if next.manager != nil {
		n.run(func(ctx context.Context) error {
			next.enlistLater(ctx, n)
			return nil
		})
	}

	return nil
}

// tryPort says why the port that a manager listens on cannot be opened. On a worker's host others may use it.
func (n *Node) tryPort(addr string) error {
	l, err := n.machine.listen(addr)
	if l == nil && err == nil {
		l, err = net.Listen("tcp", addr)
	}
	if err != nil {
		return fmt.Errorf("the swarm's port: %w", err)
	}
	return l.Close()
}

// stay takes up again the membership that ended for a change of role that failed.
func (n *Node) stay(was *state, m *member) error {
	err := was.write(m.dir, m.identity.Get())
	if err == nil {
		_, err = n.start(was, m.identity.Get())
	}
	if err != nil {
		n.beginAnew(err)
	}
	return err
}

// beginAnew ends the daemon, for systemd to start it again: there is no membership now that could be ended or repaired.
func (n *Node) beginAnew(why error) {
	n.run(func(context.Context) error { return fmt.Errorf("taking up the membership in the swarm: %w", why) })
}
