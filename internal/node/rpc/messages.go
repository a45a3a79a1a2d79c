package rpc

import (
	"net/netip"
	"time"

	apinetwork "github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/network"
)

// Endpoints on a manager. All take a POST.
const (
	PathJoin    = "/join"               // JoinRequest, without a client certificate
	PathIssue   = "/manager/v1/issue"   // JoinRequest, forwarded by a follower
	PathRenew   = "/manager/v1/renew"   // RenewRequest
	PathReissue = "/manager/v1/reissue" // RenewRequest, forwarded by a follower
	PathAttach  = "/manager/v1/attach"  // AttachRequest
)

// PathNetworkReport is served by every node, to managers only. A POST returns a [NetworkReport].
const PathNetworkReport = "/shoal/v1/network"

// JoinRequest asks for membership. The token's secret proves the right to it and says the role.
type JoinRequest struct {
	Token        string
	CSR          []byte
	Availability swarm.NodeAvailability
	// AdvertiseAddr is host:port; the manager fills in the address that it sees if the host is missing.
	AdvertiseAddr string
	DataPathAddr  netip.Addr `json:"DataPathAddr,omitzero"`
	Description   swarm.NodeDescription
	// Level is the highest feature level that the node's version knows.
	Level int
}

type JoinResponse struct {
	SwarmID, NodeID string
	Role            swarm.NodeRole
	Cert            []byte
	AdvertiseAddr   string
	DataPathPort    uint16
	Managers        []swarm.Peer
	// Clock is what the manager's clock says.
	Clock time.Time `json:"Clock,omitzero"`
	// UnlockKey and LockVersion are a new manager's lock, see Lock.
	UnlockKey   []byte `json:",omitempty"`
	LockVersion uint64 `json:",omitempty"`
}

// RenewRequest asks for a certificate in place of the one that the node has.
type RenewRequest struct {
	NodeID string
	CSR    []byte
}

type RenewResponse struct {
	Cert []byte
	Role swarm.NodeRole
	// Root is the root certificate that the node is to trust from now on; empty: the one that it trusts.
	Root []byte
}

// AttachRequest is what a node asks for a plain container: exactly one of the fields is set.
type AttachRequest struct {
	Find   string                 `json:",omitempty"` // a network of the swarm
	Attach *cluster.AttachRequest `json:",omitempty"`
	Detach []string               `json:",omitempty"`
	// NodeID is the node that asks, where a manager passes it on.
	NodeID string `json:",omitempty"`
}

type AttachResponse struct {
	Network    *apinetwork.Inspect `json:",omitempty"`
	Attachment *cluster.Attachment `json:",omitempty"`
}

// NetworkReport is what a node says of its network.
type NetworkReport struct {
	Told network.Desired
	// Failed is why the kernel does not hold it.
	Failed string `json:",omitempty"`
	// Found is what of the kernel was not as it was left. It is repaired.
	Found []network.Finding `json:",omitempty"`
}
