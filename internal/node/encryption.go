package node

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/monitor/doctor"
)

// tunnelAddr returns the address at which the node's tunnels end.
func (st *state) tunnelAddr() netip.Addr {
	advertised, _ := netip.ParseAddrPort(st.AdvertiseAddr)
	return cmp.Or(st.DataPathAddr, advertised.Addr())
}

// initEncryption decides whether a new swarm is encrypted, and refuses one that this node could run no task in.
func (n *localNode) initEncryption(spec *swarm.Spec, st *state) error {
	addr := st.tunnelAddr()
	_, wasAsked := spec.Labels[cluster.LabelEncrypt]
	if !control.DecideEncryption(spec, cluster.IsPublic(addr)) {
		return nil
	}

	failure := n.encryption().Failure
	switch {
	case failure == "":
		return nil
	case wasAsked:
		return errdefs.ErrFailedPrecondition.WithMessage("this node cannot encrypt: " + failure)
	}

	return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
		"the address %s is public, and this node cannot encrypt: %s. "+
			"To send plain text between nodes, give shoal the flag --encrypt=false", addr, failure))
}

// checkSwitch serves [rpc.PathSwitchCheck].
func (n *localNode) checkSwitch(_ context.Context, step cluster.SwitchStep) error {
	err := n.kernel.CheckSwitch(step)
	if err != nil && !errdefs.IsUnavailable(err) {
		return errdefs.ErrFailedPrecondition.WithMessage(err.Error())
	}
	return err
}

// knownEncryption returns the swarm's plain networks and public nodes. A worker knows only its own networks, and
// names only itself.
func (n *localNode) knownEncryption() *shoalapi.SwarmEncryption {
	if m := n.manager(); m != nil {
		return control.DescribeEncryption(m.Store().Snapshot())
	}

	e := &shoalapi.SwarmEncryption{}
	m := n.member.Load()
	if m == nil || m.agent.Load() == nil {
		return e
	}

	st := m.copyState()
	if st.IsBehindNAT {
		e.BehindNAT = []string{hostname()}
	}
	if cluster.IsPublic(st.tunnelAddr()) {
		e.Public = []string{hostname()}
	}

	desired, _ := m.agent.Load().DesiredNetwork()
	if desired.Ingress != nil && !desired.Ingress.Encrypted {
		e.Plain = append(e.Plain, "ingress")
	}
	for _, o := range desired.Overlays {
		if !o.Encrypted {
			e.Plain = append(e.Plain, o.Name)
		}
	}

	return e
}

// awaitNetworksIfPublic gives a public node that has just joined a moment to learn the swarm's networks, so that its
// client finds the warning about plain ones.
func (n *localNode) awaitNetworksIfPublic(ctx context.Context) {
	m := n.member.Load()
	if st := m.copyState(); !cluster.IsPublic(st.tunnelAddr()) && !st.IsBehindNAT {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()

	for wait.Sleep(ctx, 10*time.Millisecond) == nil {
		if a := m.agent.Load(); a != nil {
			if desired, _ := a.DesiredNetwork(); desired.Version != 0 {
				return
			}
		}
	}
}

// plainTextFindings returns a warning for `shoal doctor` if plain text may cross the internet.
func (n *localNode) plainTextFindings() []doctor.Finding {
	found := n.knownEncryption().Exposure()
	if found == "" {
		return nil
	}
	return []doctor.Finding{{
		Check:  "encryption",
		Level:  doctor.Warning,
		Found:  found,
		Remedy: shoalapi.EncryptCommand,
	}}
}
