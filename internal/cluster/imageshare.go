package cluster

import (
	"cmp"
	"net"
	"strconv"
)

// LabelShareImages is a boolean on the swarm; see [Swarm.SharesImages].
const LabelShareImages = "shoal.share-images"

// defaultPeerPort is that of a node that reports no port for encrypted networks.
const defaultPeerPort = 7946

// SharesImages reports whether nodes may get plain tags and the images of registries from each other. The default is
// true. Images below [SwarmImageHost] travel either way.
func (s *Swarm) SharesImages() bool {
	on, err := strconv.ParseBool(s.Spec.Labels[LabelShareImages])
	return err != nil || on
}

// PeerAddr returns the host and port at which the node serves volumes and images to other nodes.
func (n *Node) PeerAddr() string {
	host := n.Status.Addr
	if n.DataPathAddr.IsValid() {
		host = n.DataPathAddr.String()
	}
	return n.withPeerPort(host)
}

// PeerAddrFor returns [Node.PeerAddr] as it is for one caller, which may be nil. It is "" if a router is in the way.
func (n *Node) PeerAddrFor(caller *Node) string {
	switch {
	case !n.IsBehindNAT():
		return n.PeerAddr()
	case caller != nil && caller.Uplink.NAT.Reaches.Has(n.ID):
		return n.withPeerPort(n.Uplink.NAT.Inner.String())
	}
	return ""
}

func (n *Node) withPeerPort(host string) string {
	return net.JoinHostPort(host, strconv.Itoa(cmp.Or(int(n.Encryption.Port), defaultPeerPort)))
}
