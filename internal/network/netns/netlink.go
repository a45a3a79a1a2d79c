package netns

import (
	"errors"

	"github.com/vishvananda/netlink"
)

// maxDumpAttempts is how often an interrupted dump is requested, as in Docker.
const maxDumpAttempts = 5

// RetryDump calls dump again if the kernel reports that the listed objects changed meanwhile. On a busy host that may
// never stop, so the last result is accepted although it may miss or repeat an entry. Callers for whom a missing entry
// is dangerous must look it up individually.
func RetryDump[T any](dump func() (T, error)) (result T, err error) {
	for range maxDumpAttempts {
		result, err = dump()
		if !errors.Is(err, netlink.ErrDumpInterrupted) {
			return result, err
		}
	}

	return result, nil
}

// Handle is a netlink handle whose list methods use [RetryDump]. Wrap any other list method here before using it.
type Handle struct{ *netlink.Handle }

// Netlink opens netlink sockets of the given families in the calling thread's namespace. The caller must close them.
func Netlink(families ...int) (*Handle, error) { return wrapHandle(netlink.NewHandle(families...)) }

// Netlink opens netlink sockets of the given families inside the namespace. The handle works from any thread. The
// caller must close it.
func (ns *Namespace) Netlink(families ...int) (*Handle, error) {
	return wrapHandle(netlink.NewHandleAt(ns.handle, families...))
}

func wrapHandle(h *netlink.Handle, err error) (*Handle, error) {
	if err != nil {
		return nil, err
	}
	return &Handle{h}, nil
}

// LinkList returns all interfaces.
func (h *Handle) LinkList() ([]netlink.Link, error) { return RetryDump(h.Handle.LinkList) }

// AddrList returns the addresses of link or, if it is nil, of all interfaces.
func (h *Handle) AddrList(link netlink.Link, family int) ([]netlink.Addr, error) {
	return RetryDump(func() ([]netlink.Addr, error) { return h.Handle.AddrList(link, family) })
}

// NeighList returns the neighbor entries of an interface.
func (h *Handle) NeighList(linkIndex, family int) ([]netlink.Neigh, error) {
	return RetryDump(func() ([]netlink.Neigh, error) { return h.Handle.NeighList(linkIndex, family) })
}

// RouteList returns the routes of the main table.
func (h *Handle) RouteList(family int) ([]netlink.Route, error) {
	return h.RouteListFiltered(family, &netlink.Route{}, 0)
}

// RouteListFiltered returns the routes that match filter in the given fields.
func (h *Handle) RouteListFiltered(family int, filter *netlink.Route, fields uint64) ([]netlink.Route, error) {
	// The library's method of this name discards the routes of an interrupted dump.
	return RetryDump(func() (routes []netlink.Route, err error) {
		err = h.RouteListFilteredIter(family, filter, fields, func(r netlink.Route) bool {
			routes = append(routes, r)
			return true
		})
		return routes, err
	})
}

// RuleList returns the routing rules.
func (h *Handle) RuleList(family int) ([]netlink.Rule, error) {
	return RetryDump(func() ([]netlink.Rule, error) { return h.Handle.RuleList(family) })
}

// DeleteFlows deletes the conntrack entries that match filter and returns their number.
func (h *Handle) DeleteFlows(family int, filter netlink.CustomConntrackFilter) (uint, error) {
	var total uint
	return RetryDump(func() (uint, error) {
		n, err := h.ConntrackDeleteFilters(netlink.ConntrackTable, netlink.InetFamily(family), filter)
		total += n
		return total, err
	})
}
