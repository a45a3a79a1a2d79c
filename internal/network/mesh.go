package network

import (
	"maps"
	"net/netip"
)

// Mesh is a routing mesh that remembers what each service has added to it, so that a few services can be derived again
// without the others. It is not safe for concurrent use.
type Mesh struct {
	// Ingress is the result of [Derive]. An update replaces it and never modifies it.
	Ingress *Ingress
	// Backends holds the mesh addresses of all backends, by service ID. An update modifies the map, but not its slices.
	Backends map[string][]netip.Addr

	shares        map[string]share // by service ID
	hasDuplicates bool             // two records hold one address or port
}

// share is the endpoints and ports that one service has in a mesh.
type share struct {
	addrs []netip.Addr
	ports []portKey
}

func (m *Mesh) holdAddr(serviceID string, a netip.Addr) {
	s := m.shares[serviceID]
	s.addrs = append(s.addrs, a)
	m.shares[serviceID] = s
}

func (m *Mesh) holdPort(serviceID string, k portKey) {
	s := m.shares[serviceID]
	s.ports = append(s.ports, k)
	m.shares[serviceID] = s
}

// Update derives the services with the given IDs again. in must hold those of them that exist, all their tasks and the
// nodes of these tasks. If hasAllNodes is set, in holds every node, and the mesh's nodes are replaced too.
//
// It returns false and changes nothing if the result depends on other records, because the mesh's settings differ or
// two records hold one address or port. The caller must then derive the whole mesh.
func (m *Mesh) Update(in Input, serviceIDs map[string]bool, hasAllNodes bool) bool {
	part := DeriveMesh(in)
	old, put := m.Ingress, part.Ingress
	if old == nil || put == nil {
		return old == put
	}
	if *old.head() != *put.head() || m.hasDuplicates || part.hasDuplicates {
		return false
	}

	var drop share
	for id := range serviceIDs {
		drop.addrs = append(drop.addrs, m.shares[id].addrs...)
		drop.ports = append(drop.ports, m.shares[id].ports...)
	}

	next := *old
	next.Endpoints = patchByKey(old.Endpoints, drop.addrs, put.Endpoints, endpointAddr, netip.Addr.Compare)
	next.Ports = patchByKey(old.Ports, drop.ports, put.Ports, Port.key, comparePorts)
	if hasAllNodes {
		next.Nodes, next.HostAddrs = put.Nodes, put.HostAddrs
	}

	// A shorter list means that an entry has replaced one of another service.
	if len(next.Endpoints) != len(old.Endpoints)-len(drop.addrs)+len(put.Endpoints) ||
		len(next.Ports) != len(old.Ports)-len(drop.ports)+len(put.Ports) {
		return false
	}

	for id := range serviceIDs {
		delete(m.shares, id)
		delete(m.Backends, id)
	}

	maps.Copy(m.shares, part.shares)
	maps.Copy(m.Backends, part.Backends)
	m.Ingress = &next
	return true
}
