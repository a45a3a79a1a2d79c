package rpc

import "shoal.dev/shoal/internal/cluster/shoalapi"

// The endpoints of the check of tunnels take a POST.
const (
	// PathTunnelWatch and PathTunnelSend are served by every node, to managers only. They take a tunnelcheck.Request;
	// see tunnelcheck.Nodes.
	PathTunnelWatch = shoalapi.Prefix + "/tunnel/watch"
	PathTunnelSend  = shoalapi.Prefix + "/tunnel/send"
	// PathOwnTunnels is served by managers. It takes an [OwnTunnelsRequest] and returns []shoalapi.Tunnel.
	PathOwnTunnels = "/manager/v1/tunnels"
)

// OwnTunnelsRequest asks a manager to check the tunnels of the node that calls it.
type OwnTunnelsRequest struct {
	// Preferred holds names and addresses. Members that have one are tried before the others.
	Preferred []string `json:",omitempty"`
}
