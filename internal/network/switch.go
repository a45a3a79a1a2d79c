package network

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// SwitchStep is a step of the switch to encryption, for the packages that know no records.
type SwitchStep = cluster.SwitchStep

// SwitchShrinking is the step at which containers get the MTU of an encrypted network.
const SwitchShrinking = cluster.SwitchShrinking

// preparation returns the step of a switch that a network must be prepared for, or 0.
func (in Input) preparation(n *cluster.Network) cluster.SwitchStep {
	if n.Encrypted() || !in.Switch.Prepares() {
		return 0
	}
	return in.Switch
}

// NeedsWireGuard reports whether the mesh is encrypted, or about to be.
func (i *Ingress) NeedsWireGuard() bool { return i.Encrypted || i.Switch != 0 }

// NeedsWireGuard reports whether the network is encrypted, or about to be.
func (o *Overlay) NeedsWireGuard() bool { return o.Encrypted || o.Switch != 0 }

// NeedsWireGuard reports whether one of the node's networks is encrypted, or about to be.
func (d Desired) NeedsWireGuard() bool {
	return d.Ingress != nil && d.Ingress.NeedsWireGuard() || slices.ContainsFunc(d.Overlays, (*Overlay).NeedsWireGuard)
}

// HasReached reports whether all of the node's networks are at this step of a switch, or beyond it.
func (d Desired) HasReached(step cluster.SwitchStep) bool {
	if mesh := d.Ingress; mesh != nil && !mesh.Encrypted && mesh.Switch < step {
		return false
	}
	return !slices.ContainsFunc(d.Overlays, func(o *Overlay) bool { return !o.Encrypted && o.Switch < step })
}
