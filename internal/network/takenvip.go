package network

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// The successive tasks of a replica with [cluster.Task.TakesVIP] all have their service's VIP in their records. This
// file decides which of them gets the endpoint, and when the address is a VIP again. Nodes see only ordinary endpoints
// and VIPs, so they may be of any version.

// addressUse is what a task does with its address. Of the tasks with one address, the lowest value gets the endpoint.
type addressUse int

const (
	useActive   addressUse = iota // the task runs, or may start at any moment
	useStopping                   // it was told to stop, and may still need the network
	useWaiting                    // it may not start yet, or never will
	useLost                       // its node is down, or its data was recovered elsewhere
)

// addressUseOf returns the use of a task that has not ended. Tasks with addresses of their own always count as active.
func (d *derivation) addressUseOf(t *cluster.Task) addressUse {
	if !t.TakesVIP {
		return useActive
	}

	n, ok := d.nodes[t.NodeID]
	switch {
	case !ok, n.record.IsDownFor(t.ID), t.Data == cluster.DataSuperseded:
		return useLost
	case t.DesiredState == swarm.TaskStateRunning:
		return useActive
	case !cluster.StateBefore(t.Status.State, swarm.TaskStateStarting):
		return useStopping
	}
	return useWaiting
}

// compareByAddressUse orders tasks so that the first with an address is the one to get its endpoint.
func (d *derivation) compareByAddressUse(a, b *cluster.Task) int {
	return cmp.Or(cmp.Compare(d.addressUseOf(a), d.addressUseOf(b)), compareTasks(a, b))
}

// leavesVIPToTask reports whether packets for a VIP must go untranslated to the task that has taken it. Otherwise it
// works like any VIP: it leads to the service's other tasks, or refuses connections at once.
func (ob *overlayBuilder) leavesVIPToTask(v VIP) bool {
	use, isTaken := ob.takenVIPs[v.Addr]
	if !isTaken {
		return false
	}

	// A VIP without backends would also refuse the replies to the last requests of a stopping task.
	return use == useActive || (use == useStopping && len(v.Backends) == 0)
}

// withFixedAddress replaces the IPv4 address that a service's names resolve to by its fixed address, if it has one.
func withFixedAddress(addrs []netip.Addr, fixed netip.Addr, running []netip.Addr) []netip.Addr {
	isChanging := len(running) > 0 && !slices.Contains(running, fixed)
	if !fixed.IsValid() || isChanging {
		return addrs
	}
	return append(slices.DeleteFunc(addrs, netip.Addr.Is4), fixed)
}
