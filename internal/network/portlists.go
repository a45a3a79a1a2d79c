package network

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/reach"
)

// HostPort names a port of a node, for the packages that know no records.
type HostPort = cluster.HostPort

// PortList says who may reach a port of a node.
type PortList struct {
	Port HostPort
	From reach.Sources
	// IsListener marks a port of the edge or the console, whose packets go to the host and not to a container.
	IsListener bool `json:",omitempty"`
}

// PortDrops is the number of packets that a port's list has dropped on one node.
type PortDrops struct {
	Port    HostPort
	Packets uint64
}

func (p Port) hasList() bool { return p.Publishing.Sources() != reach.Anyone }

// PortLists returns the lists of those published ports that have one. i may be nil.
func (i *Ingress) PortLists() (lists []PortList) {
	if i == nil {
		return nil
	}

	for _, p := range i.Ports {
		if p.hasList() {
			port := HostPort{Protocol: p.Protocol, Port: uint32(p.Published)}
			lists = append(lists, PortList{Port: port, From: p.Publishing.From})
		}
	}
	return lists
}
