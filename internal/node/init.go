package node

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/node/hostaddr"
	"shoal.dev/shoal/internal/node/manager"
)

var errEmptyListenAddr = errdefs.ErrInvalidArgument.WithMessage(
	`invalid ListenAddr "": invalid empty address: use "0.0.0.0:2377" to listen on all addresses`)

// Init creates a swarm with this node as its only manager and returns the node ID.
func (n *localNode) Init(ctx context.Context, r swarm.InitRequest) (string, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if m := n.member.Load(); m != nil && r.ForceNewCluster {
		return n.forceNewCluster(ctx, m, r)
	} else if n.suspended.Load() != nil && r.ForceNewCluster {
		return "", errdefs.ErrUnavailable.WithMessage(n.suspended.Load().suspensionReason())
	}

	ctx, cancel := context.WithTimeout(ctx, initTimeout)
	defer cancel()

	st, ingress, err := n.planInit(&r)
	if err != nil {
		return "", err
	}

	ca, err := pki.NewAuthority(time.Now())
	if err != nil {
		return "", err
	}

	id, err := newFirstIdentity(st, ca, r.Spec)
	if err != nil {
		return "", err
	}

	st.Creating = true
	m, err := n.createMembership(st, id, nil)
	if err != nil {
		return "", err
	}

	seed := manager.SwarmSeed{
		Request:       r,
		Authority:     ca,
		IngressSubnet: ingress,
		UnlockKey:     st.UnlockKey,
		Description:   n.describe(ctx),
		Encryption:    n.encryption(),
	}
	err = m.manager.Bootstrap(ctx, seed)
	if err == nil {
		err = m.commitInit()
	}
	if err != nil {
		return "", errors.Join(err, n.abortMembership(m))
	}

	return st.NodeID, nil
}

// newFirstIdentity returns the key and the certificate of the manager that creates or restores a swarm.
func newFirstIdentity(st *state, ca *cluster.Authority, spec swarm.Spec) (*pki.Identity, error) {
	key, csr, err := pki.NewRequest()
	if err != nil {
		return nil, err
	}

	subject := pki.Peer{
		SwarmID:  st.SwarmID,
		NodeID:   st.NodeID,
		Role:     st.Role,
		SignedAt: 1,
	}
	cert, err := pki.Sign(ca, csr, subject, manager.CertValidity(spec), time.Now())
	if err != nil {
		return nil, err
	}
	return pki.NewIdentity(key, cert, ca.Cert)
}

// planInit checks and completes a request. It returns the first manager's state and the routing mesh's subnet.
func (n *localNode) planInit(r *swarm.InitRequest) (st *state, ingress netip.Prefix, err error) {
	if err := n.checkNotInSwarm(); err != nil {
		return nil, ingress, err
	}
	if r.ListenAddr == "" {
		return nil, ingress, errEmptyListenAddr
	}

	st, err = n.initState(r)
	if err != nil {
		return nil, ingress, err
	}

	if err := n.initEncryption(&r.Spec, st); err != nil {
		return nil, ingress, err
	}

	ingress, err = n.initPools(r)
	return st, ingress, err
}

// commitInit records that the swarm exists.
func (m *member) commitInit() error {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.state.Creating = false
	return m.state.save(m.dir)
}

// initPools fills in the request's address pools and returns the routing mesh's subnet.
func (n *localNode) initPools(r *swarm.InitRequest) (ingress netip.Prefix, err error) {
	var routed []netip.Prefix
	if n.machine.Routed != nil {
		routed, err = n.machine.Routed()
		if err != nil {
			return ingress, err
		}
	}
	r.DefaultAddrPool, r.SubnetSize, ingress, err = control.AddressPools(r.DefaultAddrPool, r.SubnetSize, routed)
	return ingress, err
}

// initState validates the request and returns the state of a new swarm's first manager.
func (n *localNode) initState(r *swarm.InitRequest) (*state, error) {
	dataPort, err := control.DataPathPort(r.DataPathPort)
	if err != nil {
		return nil, err
	}
	if err := control.CheckInitialSwarmSpec(r.Spec); err != nil {
		return nil, err
	}

	r.Availability, err = control.NodeAvailability(r.Availability)
	if err != nil {
		return nil, err
	}

	listen, err := hostaddr.ResolveListen(r.ListenAddr)
	if err != nil {
		return nil, err
	}

	advertise, err := hostaddr.ResolveAdvertise(r.AdvertiseAddr, listen)
	if err != nil {
		return nil, err
	}

	dataPath, err := hostaddr.ResolveDataPath(r.DataPathAddr)
	if err != nil {
		return nil, err
	}

	st := &state{
		SwarmID:       cluster.NewID(),
		NodeID:        cluster.NewID(),
		Role:          swarm.NodeRoleManager,
		ListenAddr:    listen,
		AdvertiseAddr: advertise,
		DataPathAddr:  dataPath,
		DataPathPort:  dataPort,
		RaftKey:       newRaftKey(),
		Bootstrap:     true,
	}
	if r.AutoLockManagers || r.Spec.EncryptionConfig.AutoLockManagers {
		st.UnlockKey = pki.NewUnlockKey()
	}

	st.Managers = []swarm.Peer{{NodeID: st.NodeID, Addr: st.AdvertiseAddr}}
	return st, nil
}
