package rpc

import (
	"net/netip"
	"time"

	apinetwork "github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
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

// The endpoints of the metrics history take a POST.
const (
	// PathUsage is served by managers. It takes a node's usage.Report.
	PathUsage = "/manager/v1/usage"
	// PathTaskHistory is served by every node, to managers only. It takes a usage.Query and returns []usage.Series.
	PathTaskHistory = shoalapi.Prefix + "/history"
)

// PathNetworkReport is served by every node, to managers only. A POST returns a [NetworkReport].
const PathNetworkReport = shoalapi.Prefix + "/network"

// PathPortReport is served by nodes to managers only. A POST returns a [PortReport].
const PathPortReport = shoalapi.Prefix + "/port-report"

// PortReport holds what only a node knows of its ports.
type PortReport struct {
	Own     []OwnPort
	Dropped []network.PortDrops
}

// OwnPort is a port of a node's daemon, or of a plain container. At is its address, or "" for all.
type OwnPort struct {
	Port      cluster.HostPort
	Owner, At string
}

// PathEdgeHealth is served by nodes to managers only. A POST returns an edge.Health.
const PathEdgeHealth = shoalapi.Prefix + "/edge-health"

// PathDescribeImage asks a node what it has of the image with the given reference: an [engine.StoredImage].
const PathDescribeImage = shoalapi.Prefix + "/describe-image"

// PathPullImage asks a node of level 6 to pull a protocol.Image, unless it has it. The answer is a control.PullResult.
const PathPullImage = shoalapi.Prefix + "/pull-image"

// PathDockerPorts asks a node for the listeners of a Docker daemon beside it: a list of sockets.Listener.
const PathDockerPorts = shoalapi.Prefix + "/docker-ports"

// JoinRequest asks to join the swarm. The token authorizes the request and determines the role.
type JoinRequest struct {
	Token        string
	CSR          []byte
	Availability swarm.NodeAvailability
	// AdvertiseAddr is host:port. If the host is empty, the manager uses the request's source address.
	AdvertiseAddr string
	DataPathAddr  netip.Addr `json:"DataPathAddr,omitzero"`
	Description   swarm.NodeDescription
	// Level is the cluster.Level of the node's release.
	Level int
	// Addrs are the host's own addresses, from level 5.
	Addrs []netip.Addr `json:",omitempty"`
	// Callback is offered from level 5.
	Callback Callback `json:"Callback,omitzero"`
	// Router is set by the manager that the node has called, if the node is behind NAT.
	Router netip.Addr `json:"Router,omitzero"`
}

// Callback says how to recognize a joining node: it sends Word to whoever connects to one of its Ports.
type Callback struct {
	Ports [2]uint16 // 0 for one that it could not open
	Word  string
}

// JoinResponse holds a new node's certificate and initial state.
type JoinResponse struct {
	SwarmID       string
	NodeID        string
	Role          swarm.NodeRole
	Cert          []byte
	AdvertiseAddr string
	DataPathPort  uint16
	Managers      []swarm.Peer
	// Clock is the manager's current time.
	Clock time.Time `json:"Clock,omitzero"`
	// UnlockKey and LockVersion are the autolock key and its version. Only managers receive them.
	UnlockKey   []byte `json:",omitempty"`
	LockVersion uint64 `json:",omitempty"`
	// IsBehindNAT means that the node has called through a router, and could not be called back.
	IsBehindNAT bool `json:",omitempty"`
}

// RenewRequest asks for a new certificate for a member.
type RenewRequest struct {
	NodeID string
	CSR    []byte
}

// RenewResponse holds a new certificate and the role that it grants.
type RenewResponse struct {
	Cert []byte
	Role swarm.NodeRole
	// Root is the root certificate to trust from now on. If empty, the node keeps its current one.
	Root []byte
}

// AttachRequest manages the overlay attachments of a standalone container. Exactly one of Find, Attach and Detach is
// set.
type AttachRequest struct {
	Find   string                 `json:",omitempty"` // name or ID of a swarm network
	Attach *cluster.AttachRequest `json:",omitempty"`
	Detach []string               `json:",omitempty"` // task IDs of attachments
	// NodeID is the original caller, if a follower forwards the request.
	NodeID string `json:",omitempty"`
}

// AttachResponse holds the result of Find or Attach.
type AttachResponse struct {
	Network    *apinetwork.Inspect `json:",omitempty"`
	Attachment *cluster.Attachment `json:",omitempty"`
}

// NetworkReport describes a node's network state for `network check`.
type NetworkReport struct {
	// Told is the desired state that the node last received.
	Told network.Desired
	// Failed is the error from applying or checking that state.
	Failed string `json:",omitempty"`
	// Found lists the drift that the check found in the kernel and repaired.
	Found []network.Finding `json:",omitempty"`
}

// PathBoot takes a [BootRequest] to the machine that has a node's link, which answers with the ID of its own boot.
const PathBoot = shoalapi.Prefix + "/other-boot"

// BootRequest describes a machine that wants to connect as the same node.
type BootRequest struct{ Boot, From string }

// BootOfClone is the boot that a machine announces once it was refused as a clone.
const BootOfClone = "clone"

// PathMove takes a worker's new IP address, from which its link must come.
const PathMove = shoalapi.Prefix + "/move"
