package manager

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/node/rpc"
)

// SwarmSeed holds the initial settings of a swarm.
type SwarmSeed struct {
	Request       swarm.InitRequest // validated, with its address pools filled in
	Authority     *cluster.Authority
	IngressSubnet netip.Prefix
	UnlockKey     []byte                // nil without autolock
	Description   swarm.NodeDescription // of this node
	Encryption    cluster.Encryption    // likewise
}

// Bootstrap makes this manager the only voter of a new Raft group and writes the swarm's first records.
func (m *Manager) Bootstrap(ctx context.Context, seed SwarmSeed) error {
	if err := m.raft.Bootstrap(); err != nil {
		return fmt.Errorf("starting the swarm's log: %w", err)
	}
	if err := m.waitElected(ctx); err != nil {
		return fmt.Errorf("becoming the leader of the new swarm: %w", err)
	}

	s := &cluster.Swarm{Epoch: 1, Level: cluster.Level}
	s.ID = m.cfg.SwarmID
	s.TLSInfo = m.cfg.Identity.Get().TLSInfo()
	s.DefaultAddrPool = seed.Request.DefaultAddrPool
	s.SubnetSize = seed.Request.SubnetSize
	s.DataPathPort = uint32(m.cfg.DataPathPort)
	s.JoinTokens.Worker = pki.NewToken(seed.Authority.Cert)
	s.JoinTokens.Manager = pki.NewToken(seed.Authority.Cert)

	s.Spec = seed.Request.Spec
	s.Spec.EncryptionConfig.AutoLockManagers = len(seed.UnlockKey) > 0
	control.SetSwarmDefaults(&s.Spec)

	self, err := newFirstManager(&m.cfg, seed.Request.Availability, seed.Description)
	if err != nil {
		return err
	}

	ingress := control.NewIngress(seed.IngressSubnet, s.ID)
	if s.Encrypts() {
		self.Encryption = seed.Encryption
		ingress.Encrypt()
	}

	_, err = m.store.Update(ctx, func(tx *store.Tx) error {
		for _, o := range []cluster.Object{
			s, seed.Authority, self, ingress,
			&cluster.Claim{
				ID:        cluster.ClaimName(cluster.KindNetwork, "ingress"),
				Owner:     ingress.ID,
				OwnerName: "ingress",
			},
			&cluster.Claim{ID: cluster.ClaimVNI(ingress.VNI()), Owner: ingress.ID, OwnerName: "ingress"},
			&cluster.Claim{ID: cluster.ClaimPools, Owner: ingress.DriverState.Options[cluster.OptionVNI]},
		} {
			tx.Write(store.Create(o.Clone()))
		}

		if len(seed.UnlockKey) > 0 {
			tx.Write(store.Create(&cluster.UnlockKey{ID: cluster.SingletonID, Bytes: seed.UnlockKey}))
		}

		return nil
	})
	return err
}

// newFirstManager returns the node record of the manager that creates or restores a swarm.
func newFirstManager(cfg *Config, avail swarm.NodeAvailability, desc swarm.NodeDescription) (*cluster.Node, error) {
	desc.TLSInfo = cfg.Identity.Get().TLSInfo()
	node, err := newNodeRecord(cfg.NodeID, swarm.NodeRoleManager, &rpc.JoinRequest{
		Availability:  avail,
		AdvertiseAddr: cfg.AdvertiseAddr,
		DataPathAddr:  cfg.DataPathAddr,
		Description:   desc,
		Level:         cluster.Level,
	})
	if err != nil {
		return nil, err
	}

	node.Status.State = swarm.NodeStateReady
	return node, nil
}

// WaitLeading waits until this manager is the leader and has applied every committed entry.
func (m *Manager) WaitLeading(ctx context.Context) error {
	if err := m.waitElected(ctx); err != nil {
		return err
	}

	return m.catchUp(ctx)
}

func (m *Manager) waitElected(ctx context.Context) error {
	for !m.raft.IsLeader() {
		if err := wait.Sleep(ctx, 5*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}
