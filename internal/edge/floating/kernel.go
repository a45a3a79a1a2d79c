package floating

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network/netns"
)

// Kernel implements [Host] for the caller's network namespace.
type Kernel struct{}

// Check implements [Host].
func (Kernel) Check(addr netip.Addr) error {
	_, err := findLink(addr)
	return err
}

// InUse implements [Host].
func (Kernel) InUse(addr netip.Addr) (bool, error) {
	link, err := findLink(addr)
	if err != nil {
		return false, err
	}

	s, err := openNeighborSocket(link.Attrs(), addr)
	if err != nil {
		return false, err
	}
	defer s.Close()

	return s.probe()
}

// Hold implements [Host]. The address gets no subnet and no preferred lifetime, so that the host's connections to
// others never come from it.
func (Kernel) Hold(addr netip.Addr, lifetime time.Duration) error {
	link, err := findLink(addr)
	if err != nil {
		return err
	}

	a := &netlink.Addr{IPNet: netlink.NewIPNet(addr.AsSlice()), ValidLft: int(lifetime.Seconds())}
	if addr.Is6() {
		a.Flags = unix.IFA_F_NODAD | unix.IFA_F_NOPREFIXROUTE // the last holder may still have it
	}
	if err := netlink.AddrReplace(link, a); err != nil {
		return fmt.Errorf("adding it to %s: %w", link.Attrs().Name, err)
	}

	s, err := openNeighborSocket(link.Attrs(), addr)
	if err != nil {
		return err
	}
	defer s.Close()

	return s.announce()
}

// Release implements [Host].
func (Kernel) Release(addr netip.Addr) error {
	all, err := listAddrs()
	i := slices.IndexFunc(all, func(a netlink.Addr) bool { return a.IP.Equal(addr.AsSlice()) && isFloating(a) })
	if i < 0 {
		return err
	}

	link := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: all[i].LinkIndex}}
	if err := netlink.AddrDel(link, &netlink.Addr{IPNet: all[i].IPNet}); !errors.Is(err, unix.EADDRNOTAVAIL) {
		return err
	}
	return nil // it has just expired
}

func listAddrs() ([]netlink.Addr, error) {
	return netns.RetryDump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
}

// isFloating reports whether a has the form that [Kernel.Hold] gives it.
func isFloating(a netlink.Addr) bool {
	ones, bits := a.Mask.Size()
	return ones == bits && a.PreferedLft == 0 && a.Flags&unix.IFA_F_PERMANENT == 0
}

// findLink returns the Ethernet interface in whose subnet addr is.
func findLink(addr netip.Addr) (netlink.Link, error) {
	all, err := listAddrs()
	if err != nil {
		return nil, err
	}

	ip := net.IP(addr.AsSlice())
	all = slices.DeleteFunc(all, func(a netlink.Addr) bool { return isFloating(a) || !a.Contains(ip) })
	if slices.ContainsFunc(all, func(a netlink.Addr) bool { return a.IP.Equal(ip) }) {
		return nil, errors.New("it is one of the manager's own addresses: choose an unused one")
	}

	problem := errors.New("it is in none of the manager's Ethernet subnets: choose one that all managers share")
	for _, a := range all {
		if !a.Contains(addr.Prev().AsSlice()) || !a.Contains(addr.Next().AsSlice()) {
			return nil, errors.New("the first and last addresses of a subnet are reserved: choose another")
		}

		switch link, err := netlink.LinkByIndex(a.LinkIndex); {
		case err != nil:
			return nil, err
		case link.Attrs().EncapType != "ether" || strings.HasPrefix(link.Attrs().Name, "shoal"):
		case link.Attrs().RawFlags&unix.IFF_LOWER_UP == 0: // the kernel would drop announcements without an error
			problem = fmt.Errorf("interface %s has no link: check its cable and switch port", link.Attrs().Name)
		default:
			return link, nil
		}
	}

	return nil, problem
}
