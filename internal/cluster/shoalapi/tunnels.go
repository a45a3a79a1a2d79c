package shoalapi

// TunnelStatus is the verdict on the tunnel between two nodes.
type TunnelStatus string

// The verdicts.
const (
	TunnelOK TunnelStatus = "ok"
	// TunnelUneven means that the tunnel works, except for packets that exceed the smaller of its nodes' MTUs.
	TunnelUneven TunnelStatus = "uneven"
	// TunnelUntested means that a node could not take part.
	TunnelUntested TunnelStatus = "untested"
	TunnelBroken   TunnelStatus = "broken"
)

// Tunnel is the result of sending test packets both ways between two nodes.
type Tunnel struct {
	// From and To are the nodes' names.
	From, To string
	Status   TunnelStatus
	// Via names the manager that relays between them. It is empty if they send to each other.
	Via string `json:",omitempty"`
	// Found describes the result, with the way out of a fault.
	Found string
	// Remedy is a shell command, if one helps. Found names the nodes to run it on.
	Remedy string `json:",omitempty"`
}
