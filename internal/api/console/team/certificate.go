package team

import (
	"crypto/tls"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/owncert"
	"shoal.dev/shoal/internal/link/pki"
)

// renewalLead is how long before its end a self-signed certificate is replaced.
const renewalLead = pki.ListenerValidity / 12

// certificateCache holds the listener's certificate. The zero value is ready.
type certificateCache struct {
	mu     sync.Mutex
	source string // all that cert was made from
	cert   *tls.Certificate
}

// certificate reads the records at each handshake, so that a renewal, a rotation or a new address applies at once.
func (s *Server) certificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	snap := s.cfg.Store.Snapshot()
	switch settings := snap.Console(); {
	case settings == nil:
		return nil, errNotServed
	case settings.Spec.SelfSigned:
		return s.certs.sign(settings.CA, s.ownHosts(snap), time.Now())
	default:
		return s.certs.parse(snap.ConsoleKeyPair(settings.Spec))
	}
}

// ownHosts returns the names and addresses, sorted, at which this manager serves the console. There must be one.
func (s *Server) ownHosts(snap *store.Snapshot) []string {
	spec := snap.Console().Spec
	hosts := []string{spec.Host}
	self, ok := store.Get[*cluster.Node](snap, s.cfg.NodeID)
	if !spec.SelfSigned || !ok {
		return hosts
	}

	if advertised := self.ManagerHost(); advertised != "" {
		hosts = append(hosts, advertised)
	}
	for _, addr := range slices.Concat(self.Addrs, snap.Swarm().FloatingAddresses()) {
		hosts = append(hosts, addr.String())
	}

	slices.Sort(hosts)
	return slices.Compact(hosts)
}

func (c *certificateCache) parse(pem []byte) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.cert != nil && c.source == string(pem) {
		return c.cert, nil
	}

	cert, err := owncert.Load(pem)
	if err != nil {
		return nil, err
	}

	c.source = string(pem)
	c.cert = cert
	return c.cert, nil
}

// sign returns a certificate for the hosts that is valid now, also after the clock was set back.
func (c *certificateCache) sign(ca cluster.ConsoleCA, hosts []string, now time.Time) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	source := ca.Cert + strings.Join(hosts, " ")
	if c.source == source && now.After(c.cert.Leaf.NotBefore) && now.Add(renewalLead).Before(c.cert.Leaf.NotAfter) {
		return c.cert, nil
	}

	cert, err := pki.SignListener(ca, hosts, now)
	if err != nil {
		return nil, err
	}

	c.source = source
	c.cert = cert
	return cert, nil
}
