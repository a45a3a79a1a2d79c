package cluster

import "net/netip"

// Sockets is what a task's container listens on.
type Sockets struct {
	// Listening holds the local addresses of its listening TCP sockets, sorted.
	Listening []netip.AddrPort `json:",omitempty"`
}
