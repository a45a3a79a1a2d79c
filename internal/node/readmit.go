package node

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/node/rpc"
)

// readmitInterval is how often a worker with an expired certificate asks whether an admin has readmitted it.
const readmitInterval = 10 * time.Second

// needsReadmission reports whether this node is a worker whose certificate the managers refuse as expired.
func (m *member) needsReadmission() bool {
	return m.manager == nil && time.Now().After(m.identity.Get().NotAfter().Add(pki.Leeway))
}

// awaitReadmission asks the managers for a new certificate, until the node has a valid one or ctx is done.
func (m *member) awaitReadmission(ctx context.Context, n *localNode) {
	var warnedAt time.Time
	for m.needsReadmission() {
		err := m.requestReadmission(ctx, n)
		if err == nil {
			n.log.Info("the node was readmitted", "node", m.state.NodeID, "expires", m.identity.Get().NotAfter())
			return
		}

		if time.Since(warnedAt) >= time.Hour && ctx.Err() == nil {
			warnedAt = time.Now()
			n.log.Warn("the node's certificate has expired: run 'shoal node readmit' on a manager",
				"node", m.state.NodeID, "error", err)
		}
		if wait.Sleep(ctx, readmitInterval) != nil {
			return
		}
	}
}

// requestReadmission asks the first manager that responds for a certificate with a new key, and installs it.
func (m *member) requestReadmission(ctx context.Context, n *localNode) error {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()

	m.renewMu.Lock()
	defer m.renewMu.Unlock()

	key, csr, err := pki.NewRequest()
	if err != nil {
		return err
	}

	proof, err := m.identity.Get().Prove(csr)
	if err != nil {
		return err
	}

	conn, err := m.dialWithoutCertificate(ctx, n)
	if err != nil {
		return err
	}
	defer conn.Close()

	var resp rpc.RenewResponse
	if err := rpc.Post(ctx, conn.Client, rpc.PathReadmit, rpc.ReadmitRequest{CSR: csr, Proof: proof}, &resp); err != nil {
		return err
	}

	_, err = m.installCertificate(key, &resp)
	return err
}

// joinConnection gives a [link.JoinClient] the Close method that [dialFirst] needs.
type joinConnection struct{ *link.JoinClient }

func (c joinConnection) Close() error {
	c.JoinClient.Close()
	return nil
}

// dialWithoutCertificate connects to a manager as a joining node does, and verifies it with the root that this node
// knows. After months, the managers may be among the nodes that this node knew as workers.
func (m *member) dialWithoutCertificate(ctx context.Context, n *localNode) (joinConnection, error) {
	root := pki.Token{Digest: sha256.Sum256(m.identity.Get().RootPEM)}
	addrs := slices.Concat(m.rotateManagerAddrs(), m.nextFallbackAddrs())

	return dialFirst(ctx, addrs, func(ctx context.Context, addr string) (joinConnection, error) {
		c, err := link.JoinDial(ctx, n.machine.Dial, addr, root)
		if err == nil && c.Manager.SwarmID != m.state.SwarmID {
			c.Close()
			err = errors.New("the manager at " + addr + " belongs to another swarm")
		}
		return joinConnection{c}, err
	})
}
