package node

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/node/manager"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	// minRenewalInterval rate-limits the renewals that the swarm requests. A lagging manager may keep asking for a
	// certificate from a CA that is gone.
	minRenewalInterval = 2 * time.Second
	// reportTimeout bounds reporting the node's certificate to a manager.
	reportTimeout = 5 * time.Second
	// renewTimeout bounds one attempt to renew the certificate.
	renewTimeout = 15 * time.Second
	// renewRetryInterval is the mean delay after a failed renewal, jittered so that nodes do not all retry at once.
	// Renewal starts weeks before expiry, so there is no hurry.
	renewRetryInterval = time.Minute
)

// certState tracks the work that onCertificate has started.
type certState struct {
	mu        sync.Mutex
	notBefore time.Time   // earliest time to schedule another renewal
	scheduled bool        // a renewal timer is pending
	reporting atomic.Bool // a report is in flight
}

// onCertificate schedules a renewal if the swarm wants a different certificate, or reports the current one if the
// swarm's record is stale. It runs on every heartbeat, which retries any failure.
func (m *member) onCertificate(n *localNode, c protocol.Certificate) {
	have := m.identity.Get().TLSInfo()
	if c.NeedsRenewal(have) {
		m.scheduleRenewal(c.Spread)
		return
	}

	if c.IsRecorded(have) || !m.certs.reporting.CompareAndSwap(false, true) {
		return
	}

	n.spawn(func(ctx context.Context) error {
		defer m.certs.reporting.Store(false)

		if err := m.reportFacts(ctx, n); err != nil && ctx.Err() == nil {
			n.log.Debug("failed to report the node's certificate", "node", m.state.NodeID, "error", err)
		}

		return nil
	})
}

// scheduleRenewal triggers one renewal at a random time within spread, so that nodes do not all renew at once.
func (m *member) scheduleRenewal(spread time.Duration) {
	m.certs.mu.Lock()
	defer m.certs.mu.Unlock()

	now := time.Now()
	if m.certs.scheduled || now.Before(m.certs.notBefore) {
		return
	}

	m.certs.scheduled = true
	time.AfterFunc(rand.N(max(spread, 1)), func() {
		m.certs.mu.Lock()
		m.certs.scheduled = false
		m.certs.notBefore = time.Now().Add(minRenewalInterval)
		m.certs.mu.Unlock()

		m.requestRenewal()
	})
}

// reportFacts sends the node's description, including its certificate, over the agent's link.
func (m *member) reportFacts(ctx context.Context, n *localNode) error {
	l := m.link.Load()
	a := m.agent.Load()
	if l == nil || a == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	facts := a.Facts()
	facts.Description = m.describe(ctx, n)
	report := protocol.NodeReport{NodeID: m.state.NodeID, Facts: &facts}

	return protocol.Post(ctx, l, protocol.PathStatus, protocol.StatusRequest{Nodes: []protocol.NodeReport{report}})
}

// renewalTime returns a random time between 50% and 80% of the certificate's lifetime, as in Swarm, so that nodes do
// not all renew at once.
func renewalTime(id *pki.Identity) time.Time {
	life := id.NotAfter().Sub(id.NotBefore())
	return id.NotBefore().Add(life/2 + rand.N(3*life/10+1))
}

// requestRenewal makes runRenewals renew the certificate now.
func (m *member) requestRenewal() { wait.Wake(m.renewNow) }

// runRenewals keeps renewing the node's certificate, and its key for encrypted networks, until ctx is done.
func (m *member) runRenewals(ctx context.Context, n *localNode) error {
	at := renewalTime(m.identity.Get())
	for {
		if n.machine.sleepUntil(ctx, at, m.renewNow) != nil {
			return nil // shutting down
		}

		if m.needsReadmission() {
			m.awaitReadmission(ctx, n)
			at = renewalTime(m.identity.Get())
			continue
		}

		role, err := m.renewCertificate(ctx, m.callAnyManager)
		if err != nil && m.manager != nil && pki.ValidAt(m.identity.Get(), n.machine.now()) != nil {
			role, err = m.renewFromReplica()
		}

		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			n.log.Warn("the node's certificate was not renewed",
				"node", m.state.NodeID, "expires", m.identity.Get().NotAfter(), "error", err)
			at = n.machine.now().Add(renewRetryInterval/2 + rand.N(renewRetryInterval))
		default:
			n.log.Info("the node's certificate was renewed",
				"node", m.state.NodeID, "role", role, "expires", m.identity.Get().NotAfter())
			at = renewalTime(m.identity.Get())
			if err := n.kernel.RenewKey(); err != nil {
				n.log.Warn("the node's key for encrypted networks was not renewed",
					"node", m.state.NodeID, "error", err)
			}
		}
	}
}

// renewIfPostdated requests a renewal whenever the certificate is not valid yet, until ctx is done. Such a one was
// signed while the clock was ahead, and its own renewal lies as far in the future.
func (m *member) renewIfPostdated(ctx context.Context, n *localNode) error {
	for wait.Sleep(ctx, clockPollInterval) == nil {
		if m.identity.Get().NotBefore().Sub(n.machine.now()) > pki.Leeway {
			m.requestRenewal()
		}
	}
	return nil
}

// renewCertificate requests and installs a new certificate. It returns the role that the certificate grants.
func (m *member) renewCertificate(ctx context.Context, call callFunc) (swarm.NodeRole, error) {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()

	m.renewMu.Lock()
	defer m.renewMu.Unlock()

	key, csr, err := pki.NewRequest()
	if err != nil {
		return "", err
	}

	var resp rpc.RenewResponse
	if err := call(ctx, rpc.PathRenew, rpc.RenewRequest{CSR: csr}, &resp); err != nil {
		return "", err
	}

	return m.installCertificate(key, &resp)
}

// installCertificate checks that a new certificate is for this node, saves it and returns its role.
func (m *member) installCertificate(key []byte, resp *rpc.RenewResponse) (swarm.NodeRole, error) {
	if len(resp.Root) == 0 {
		resp.Root = m.identity.Get().RootPEM
	}

	id, err := pki.NewIdentity(key, resp.Cert, resp.Root)
	if err != nil {
		return "", fmt.Errorf("the manager's response: %w", err)
	}
	if id.NodeID != m.state.NodeID || id.SwarmID != m.state.SwarmID {
		return "", fmt.Errorf("the manager's response is a certificate of node %s of swarm %s", id.NodeID, id.SwarmID)
	}

	hasNewRoot := !bytes.Equal(id.RootPEM, m.identity.Get().RootPEM)
	if err := m.saveIdentity(id); err != nil {
		return "", err
	}
	if hasNewRoot && m.manager != nil {
		m.manager.DistrustOldRoot()
	}

	return id.Role, nil
}

// renewFromReplica signs this manager's certificate with the CA key in its own replica. It is the last resort,
// because managers with expired certificates cannot reach each other; see
// docs/internals/design/node-certificates.md.
func (m *member) renewFromReplica() (swarm.NodeRole, error) {
	m.renewMu.Lock()
	defer m.renewMu.Unlock()

	key, resp, err := signOwnCertificate(m.manager.Store().Snapshot(), &m.state)
	if err != nil {
		return "", err
	}

	return m.installCertificate(key, resp)
}

// ensureValidCertificate replaces a starting manager's invalid certificate, using the CA key in its Raft log. On
// failure the manager starts anyway.
func (n *localNode) ensureValidCertificate(dir string, st *state, holder *pki.Holder) {
	invalid := pki.ValidAt(holder.Get(), time.Now())
	if invalid == nil {
		return
	}

	id, err := n.renewFromLog(dir, st)
	if err != nil {
		n.log.Error("this manager's certificate is invalid and could not be replaced",
			"node", st.NodeID, "because", invalid, "error", err)
		return
	}

	holder.Set(id)
	n.log.Warn("this manager renewed its own certificate with the CA key from its Raft log",
		"node", st.NodeID, "because", invalid, "expires", id.NotAfter())
}

func (n *localNode) renewFromLog(dir string, st *state) (*pki.Identity, error) {
	ctx, cancel := context.WithTimeout(context.Background(), recoverTimeout)
	defer cancel()

	records, err := manager.ReadRecords(ctx, n.managerConfig(dir, st, nil))
	if err != nil {
		return nil, err
	}

	key, resp, err := signOwnCertificate(records.Snapshot(), st)
	if err != nil {
		return nil, err
	}

	id, err := pki.NewIdentity(key, resp.Cert, resp.Root)
	if err != nil {
		return nil, err
	}

	return id, st.writeIdentity(dir, id)
}

// signOwnCertificate creates a key and a manager certificate, provided that snap lists this node as a manager.
func signOwnCertificate(snap *store.Snapshot, st *state) (key []byte, resp *rpc.RenewResponse, err error) {
	if n, ok := store.Get[*cluster.Node](snap, st.NodeID); !ok || n.Spec.Role != swarm.NodeRoleManager {
		return nil, nil, errdefs.ErrNotFound.WithMessage("node " + st.NodeID + " is not a manager of this swarm")
	}

	key, csr, err := pki.NewRequest()
	if err != nil {
		return nil, nil, err
	}

	signed, err := manager.SignCertificate(snap, csr, st.NodeID, swarm.NodeRoleManager)
	return key, &signed, err
}
