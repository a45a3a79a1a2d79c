// Package authority is the planner that completes a rotation of the swarm's root CA.
//
// During a rotation, nodes renew their certificates one by one over their existing links (see package node). A
// cross-signed certificate keeps them valid for peers that still trust the old root. Once every node has renewed,
// this planner retires the old root and join tokens by updating the Authority and Swarm records. It signs nothing.
package authority

import (
	"bytes"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

// rotationTimeout is how long a rotation waits for nodes that are not ready. A node that returns later has to
// rejoin. Docker instead keeps trusting the old root until such a node is removed.
const rotationTimeout = 24 * time.Hour

// key is the planner's only key.
const key reconcile.Key = "authority"

// Planner completes root rotations.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "authority" }

// Keys triggers a plan when the authority changes or, during a rotation, a node's state or certificate does.
func (p Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	switch e.Kind {
	case cluster.KindAuthority:
		return p.AllKeys(snap)
	case cluster.KindNode:
		if s := snap.Swarm(); s == nil || !s.RootRotationInProgress {
			return nil
		}

		old, _ := e.Old.(*cluster.Node)
		n, _ := e.New.(*cluster.Node)
		if old == nil || n == nil ||
			old.Status.State != n.Status.State ||
			old.Description.TLSInfo.TrustRoot != n.Description.TLSInfo.TrustRoot ||
			!bytes.Equal(old.Description.TLSInfo.CertIssuerPublicKey, n.Description.TLSInfo.CertIssuerPublicKey) {
			return []reconcile.Key{key}
		}
	}

	return nil
}

// AllKeys returns the only key.
func (Planner) AllKeys(*store.Snapshot) []reconcile.Key { return []reconcile.Key{key} }

// Plan completes the rotation once every node has renewed its certificate or timed out.
func (Planner) Plan(snap *store.Snapshot, _ reconcile.Key, env reconcile.Env) reconcile.Plan {
	s := snap.Swarm()
	a, ok := store.Get[*cluster.Authority](snap, cluster.SingletonID)
	if s == nil || !ok || a.Next == nil {
		return reconcile.Plan{}
	}

	deadline := a.Next.Began.Add(rotationTimeout)
	abandoned := 0
	for n := range store.List[*cluster.Node](snap) {
		switch {
		case n.HasCurrentIssuer(s): // already renewed
		case env.Now.Before(deadline):
			return reconcile.Plan{ReplanAt: deadline}
		case n.Status.State == swarm.NodeStateReady:
			return reconcile.Plan{}
		default:
			abandoned++
		}
	}

	next := a.Clone().(*cluster.Authority)
	nextSwarm := s.Clone().(*cluster.Swarm)
	next.FinishRotation(nextSwarm)
	return reconcile.Plan{Groups: []store.Group{{
		Why:     fmt.Sprintf("every member has a certificate of the new root (%d timed out)", abandoned),
		Changes: []store.Change{store.PutSpec(next), store.PutBoth(nextSwarm)},
	}}}
}
