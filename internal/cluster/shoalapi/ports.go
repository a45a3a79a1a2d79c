package shoalapi

// Ports lists the ports that Shoal opens on the swarm's nodes.
type Ports struct {
	Ports []OpenPort
	// Endpoints lists the services' routes, and the ports that lead around a route's checks.
	Endpoints []PublicEndpoint `json:",omitempty"`
	Locks     []Lock           `json:",omitempty"`
	// Silent lists the nodes whose dropped packets and plain containers are missing.
	Silent []UncheckedNode `json:",omitempty"`
}

// OpenPort is a port, or a range of ports with equal settings.
type OpenPort struct {
	// Port is PORT[-PORT]/PROTOCOL.
	Port string
	// Service is a service's name or, in parentheses, a part of Shoal or a plain container.
	Service string
	// Nodes says in words which nodes have the port. At lists their addresses that do, unless all do.
	Nodes string
	At    []string `json:",omitempty"`
	// From lists who may reach it, or is "any".
	From []string
	// Dropped counts the packets that the list has dropped. It is nil for a port without one.
	Dropped *uint64 `json:",omitempty"`
}

// PublicEndpoint says who gets in at one address.
type PublicEndpoint struct {
	// Address is [http://]HOST[/PATH], the text of a more complex rule, or PORT/PROTOCOL.
	Address  string
	Services []string
	// Access says in words who gets in: "anyone", or each check that a visitor must pass.
	Access []string
}
