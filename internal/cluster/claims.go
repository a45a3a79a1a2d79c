package cluster

import (
	"fmt"
	"net/netip"
	"strconv"
)

// ClaimName returns the ID of the claim on a name among the records of kind k.
func ClaimName(k Kind, name string) string { return "name/" + string(k) + "/" + name }

// ClaimPort returns the ID of the claim on a routing mesh port, which covers all nodes.
func ClaimPort(protocol string, port uint32) string {
	return fmt.Sprintf("port/%s/%d", protocol, port)
}

// ClaimAddr returns the ID of the claim on an address in a network.
func ClaimAddr(networkID string, a netip.Addr) string { return "addr/" + networkID + "/" + a.String() }

// ClaimSlotPrefix returns the ID prefix of a service's slot claims.
func ClaimSlotPrefix(serviceID string) string { return "slot/" + serviceID + "/" }

// ClaimSlot returns the ID of a task's claim on a service slot. A replacement task takes the claim over by writing it
// with the expected version.
func ClaimSlot(serviceID string, slot int) string {
	return ClaimSlotPrefix(serviceID) + strconv.Itoa(slot)
}

// ClaimSlotNode returns the ID of a slot claim for a global service or job, whose slots are nodes. See [ClaimSlot].
func ClaimSlotNode(serviceID, nodeID string) string {
	return ClaimSlotPrefix(serviceID) + "node/" + nodeID
}

// ClaimNodeIndex returns the ID of the claim on a [Node.Index].
func ClaimNodeIndex(i uint16) string { return "index/" + strconv.Itoa(int(i)) }

// ClaimVNI returns the ID of the claim on a VXLAN network identifier.
func ClaimVNI(vni uint32) string { return "vni/" + strconv.FormatUint(uint64(vni), 10) }

// ClaimRemoved returns the ID of the claim that marks a node as removed, so that its certificate is rejected while
// still valid. A missing node record is not enough for that, because a manager's replica may be stale.
func ClaimRemoved(nodeID string) string { return "removed/" + nodeID }

// ClaimPools is the ID of the claim that serializes subnet allocation; one claim per subnet could not prevent
// overlaps. Every allocation or release rewrites it, so one of two concurrent writers has to retry. Its Owner is the
// last VNI allocated and its OwnerName the last subnet.
const ClaimPools = "pools"
