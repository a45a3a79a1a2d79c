package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/dispatch/protocol"
	"shoal.dev/shoal/internal/node/manager"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/internal/pki"
	"shoal.dev/shoal/internal/store"
)

const (
	// reissueAgain is the least time between two certificates that a node asks for because the swarm wants another: a manager
	// that is behind may want one that is gone.
	reissueAgain = 2 * time.Second
	// factsTimeout bounds the telling of the swarm what certificate the node has.
	factsTimeout = 5 * time.Second
)

// certificates is what a member does about its certificate when the swarm says something of it.
type certificates struct {
	mu      sync.Mutex
	next    time.Time   // before which no certificate is asked for
	waiting bool        // for the node's turn
	telling atomic.Bool // what certificate the node has
}

// onCertificate renews the certificate where the swarm wants another, at a random moment so that not all nodes ask at
// once, and tells the swarm what the node has where it does not know. It is told again with every heartbeat, so nothing is
// lost for good that fails.
func (m *member) onCertificate(n *Node, c protocol.Certificate) {
	have := m.identity.Get().TLSInfo()
	if c.Wants(have) {
		m.reissueWithin(c.Spread)
		return
	}

	if c.Knows(have) || !m.certs.telling.CompareAndSwap(false, true) {
		return
	}

	n.run(func(ctx context.Context) error {
		defer m.certs.telling.Store(false)
		if err := m.tellFacts(ctx, n); err != nil && ctx.Err() == nil {
			n.log.Debug("the swarm was not told of the node's certificate", "node", m.st.NodeID, "error", err)
		}

		return nil
	})
}

// reissueWithin has the certificate renewed once, at a random moment.
func (m *member) reissueWithin(spread time.Duration) {
	m.certs.mu.Lock()
	defer m.certs.mu.Unlock()
	now := time.Now()
	if m.certs.waiting || now.Before(m.certs.next) {
		return
	}

	m.certs.waiting = true
	time.AfterFunc(rand.N(max(spread, 1)), func() {
		m.certs.mu.Lock()
		m.certs.waiting, m.certs.next = false, time.Now().Add(reissueAgain)
		m.certs.mu.Unlock()
		select {
		case m.reissue <- struct{}{}:
		default: // it is about to be renewed
		}
	})
}

// tellFacts tells the swarm what the node is, its certificate among it, over the agent's link.
func (m *member) tellFacts(ctx context.Context, n *Node) error {
	l, a := m.link.Load(), m.agent.Load()
	if l == nil || a == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, factsTimeout)
	defer cancel()
	facts := a.Facts()
	facts.Description = m.describe(ctx, n)
	return protocol.Post(ctx, l, protocol.PathStatus, protocol.StatusRequest{Nodes: []protocol.NodeReport{{
		NodeID: m.st.NodeID, Facts: &facts,
	}}})
}

// renewAt is when to renew a certificate: at a random point between a half and four fifths of its life, as in Swarm, so
// that the nodes of a swarm do not all ask at once.
func renewAt(id *pki.Identity) time.Time {
	life := id.NotAfter().Sub(id.NotBefore())
	return id.NotBefore().Add(life/2 + rand.N(3*life/10+1))
}

// renewals renews the node's certificate until ctx ends.
func (m *member) renewals(ctx context.Context, n *Node) error {
	at := renewAt(m.identity.Get())
	for {
		if n.machine.wait(ctx, at, m.reissue) != nil {
			return nil // the membership ends
		}

		role, err := m.renew(ctx, m.askAny)
		if err != nil && m.manager != nil && pki.ValidAt(m.identity.Get(), n.machine.now()) != nil {
			role, err = m.renewAlone()
		}

		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			n.log.Warn("the node's certificate was not renewed", "node", m.st.NodeID, "expires", m.identity.Get().NotAfter(), "error", err)
			at = n.machine.now().Add(renewAgain/2 + rand.N(renewAgain))
		default:
			n.log.Info("the node's certificate was renewed", "node", m.st.NodeID, "role", role, "expires", m.identity.Get().NotAfter())
			at = renewAt(m.identity.Get())
			if err := n.kernel.RenewKey(); err != nil {
				n.log.Warn("the node's key for encrypted networks was not renewed", "node", m.st.NodeID, "error", err)
			}
		}
	}
}

// renew gets a new certificate and uses it from the next connection on. It returns the role that it says.
func (m *member) renew(ctx context.Context, ask asker) (swarm.NodeRole, error) {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	m.renewing.Lock()
	defer m.renewing.Unlock()
	key, csr, err := pki.NewRequest()
	if err != nil {
		return "", err
	}

	var resp rpc.RenewResponse
	if err := ask(ctx, rpc.PathRenew, rpc.RenewRequest{CSR: csr}, &resp); err != nil {
		return "", err
	}

	return m.use(key, &resp)
}

// use makes a certificate that was granted the node's.
func (m *member) use(key []byte, resp *rpc.RenewResponse) (swarm.NodeRole, error) {
	if len(resp.Root) == 0 {
		resp.Root = m.identity.Get().RootPEM
	}

	id, err := pki.NewIdentity(key, resp.Cert, resp.Root)
	if err != nil {
		return "", fmt.Errorf("the manager's answer: %w", err)
	}
	if id.NodeID != m.st.NodeID || id.SwarmID != m.st.SwarmID {
		return "", fmt.Errorf("the manager's answer is a certificate of node %s of swarm %s", id.NodeID, id.SwarmID)
	}
	if err := m.keepIdentity(id); err != nil {
		return "", err
	}

	return id.Role, nil
}

// renewAlone makes this manager a certificate of its own replica's authority. It is for when no manager can be asked,
// because without certificates that are good none can reach another: see docs/adr.
func (m *member) renewAlone() (swarm.NodeRole, error) {
	m.renewing.Lock()
	defer m.renewing.Unlock()
	key, resp, err := certify(m.manager.Store().Snapshot(), &m.st)
	if err != nil {
		return "", err
	}
	return m.use(key, resp)
}

// certifyAlone is renewAlone for a manager that starts: what it knows is in its log. A manager that cannot starts anyway.
func (n *Node) certifyAlone(dir string, st *state, holder *pki.Holder) {
	why := pki.ValidAt(holder.Get(), time.Now())
	if why == nil {
		return
	}

	id, err := n.certifyFromLog(dir, st)
	if err != nil {
		n.log.Error("this manager's certificate is of no use, and it could not make itself another", "node", st.NodeID, "because", why, "error", err)
		return
	}

	holder.Set(id)
	n.log.Warn("this manager made itself a certificate with the authority's key in its log", "node", st.NodeID, "because", why, "expires", id.NotAfter())
}

func (n *Node) certifyFromLog(dir string, st *state) (*pki.Identity, error) {
	ctx, cancel := context.WithTimeout(context.Background(), recoverTimeout)
	defer cancel()
	records, err := manager.ReadRecords(ctx, n.managerConfig(dir, st, nil))
	if err != nil {
		return nil, err
	}

	key, resp, err := certify(records.Snapshot(), st)
	if err != nil {
		return nil, err
	}

	id, err := pki.NewIdentity(key, resp.Cert, resp.Root)
	if err != nil {
		return nil, err
	}

	return id, pki.SaveIdentity(dir, id, st.identitySeal())
}

// certify makes a manager's certificate.
func certify(snap *store.Snapshot, st *state) (key []byte, resp *rpc.RenewResponse, err error) {
	s := snap.Swarm()
	ca, ok := store.Get[*cluster.Authority](snap, cluster.SingletonID)
	if s == nil || !ok {
		return nil, nil, errdefs.ErrNotFound.WithMessage("this manager has no certificate authority")
	}
	if n, ok := store.Get[*cluster.Node](snap, st.NodeID); !ok || n.Spec.Role != swarm.NodeRoleManager {
		return nil, nil, errdefs.ErrNotFound.WithMessage("node " + st.NodeID + " is no manager of this swarm")
	}

	key, csr, err := pki.NewRequest()
	if err != nil {
		return nil, nil, err
	}

	cert, err := pki.Sign(ca, csr, st.SwarmID, st.NodeID, swarm.NodeRoleManager, manager.CertValidity(s), time.Now())
	return key, &rpc.RenewResponse{Cert: cert, Role: swarm.NodeRoleManager, Root: ca.Cert}, err
}
