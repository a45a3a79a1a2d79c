package cluster

import (
	"net/netip"
	"slices"
	"strings"
	"time"
)

// LabelReadmit holds a node's [Readmission]. `shoal node readmit` sets it, and the leader removes it on its first use.
const LabelReadmit = "shoal.readmit"

// Readmission is an admin's permission for a worker to exchange its expired certificate for a new one.
type Readmission struct {
	Until time.Time
	// From is the address that the request must come from. If it is zero, any of the node's known addresses will do.
	From netip.Addr
}

// String returns the value of [LabelReadmit].
func (r Readmission) String() string {
	value := r.Until.UTC().Format(time.RFC3339)
	if r.From.IsValid() {
		value += "," + r.From.String()
	}
	return value
}

// parseReadmission reverses [Readmission.String].
func parseReadmission(value string) (r Readmission, err error) {
	until, from, hasFrom := strings.Cut(value, ",")
	r.Until, err = time.Parse(time.RFC3339, until)
	if err == nil && hasFrom {
		r.From, err = netip.ParseAddr(from)
	}
	return r, err
}

// IsReadmitted reports whether an admin allows the node to replace its expired certificate now, from this address. An
// invalid label allows nothing.
func (n *Node) IsReadmitted(from netip.Addr, now time.Time) bool {
	r, err := parseReadmission(n.Spec.Labels[LabelReadmit])
	switch {
	case err != nil, !now.Before(r.Until):
		return false
	case r.From.IsValid():
		return from == r.From.Unmap()
	}
	return n.IsKnownAt(from)
}

// IsKnownAt reports whether the node, or its NAT router, had this address when the node was last connected.
func (n *Node) IsKnownAt(addr netip.Addr) bool {
	advertised, _ := netip.ParseAddr(n.Status.Addr)
	return addr.IsValid() && slices.Contains([]netip.Addr{advertised, n.DataPathAddr, n.Uplink.NAT.Outer}, addr)
}
