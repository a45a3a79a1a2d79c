// Package hostaddr resolves the --listen-addr, --advertise-addr and --data-path-addr options against the host's network
// interfaces, with Docker's defaults and error messages. It keeps no state and never uses DNS.
package hostaddr

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/network"
)

// DefaultPort is the swarm port, which carries all traffic between nodes except tunnels.
const DefaultPort = "2377"

// Docker's error messages.
const (
	msgInvalidListen    = "listen address must be an IP address or network interface (with optional port number)"
	msgInvalidAdvertise = "advertise address must be a non-zero IP address or network interface " +
		"(with optional port number)"
	msgInvalidDataPath = "data path address must be a non-zero IP address or network interface (without a port number)"
)

func invalidAddress(message, value string) error {
	return errdefs.ErrInvalidArgument.WithMessage(message + ": " + strconv.Quote(value))
}

// InvalidAdvertise returns Docker's error for an unusable advertise address.
func InvalidAdvertise(addr string) error { return invalidAddress(msgInvalidAdvertise, addr) }

// ResolveListen converts a listen address, IP[:PORT] or INTERFACE[:PORT], to IP:PORT. "" means all addresses.
func ResolveListen(s string) (string, error) {
	if s == "" {
		return net.JoinHostPort("0.0.0.0", DefaultPort), nil
	}

	host, port := SplitPort(s)
	a, err := resolveHost(host, msgInvalidListen)
	if err != nil {
		return "", err
	}
	if port != "0" && !validPort(port) { // tests use 0 for any free port
		return "", invalidAddress(msgInvalidListen, s)
	}

	return net.JoinHostPort(a.String(), port), nil
}

// ResolveAdvertise converts an advertise address to IP:PORT, with listen's port as the default. "" means the listen
// address or, if that is a wildcard, the host's only address.
func ResolveAdvertise(s, listen string) (string, error) {
	listenHost, listenPort := SplitPort(listen)
	if s == "" {
		if a, err := netip.ParseAddr(listenHost); err == nil && !a.IsUnspecified() {
			return listen, nil
		}

		a, err := detectAddr()
		if err != nil {
			return "", err
		}

		return net.JoinHostPort(a.String(), listenPort), nil
	}

	host, port := splitAddr(s, listenPort)
	a, err := resolveHost(host, msgInvalidAdvertise)
	if err != nil {
		return "", err
	}
	if a.IsUnspecified() || !validPort(port) {
		return "", invalidAddress(msgInvalidAdvertise, s)
	}

	return net.JoinHostPort(a.String(), port), nil
}

// ResolveDataPath converts an IP or interface name to the address that tunnels use. For "" it returns the zero
// address, which leaves the choice to the manager.
func ResolveDataPath(s string) (netip.Addr, error) {
	if s == "" {
		return netip.Addr{}, nil
	}

	a, err := resolveHost(s, msgInvalidDataPath)
	if err == nil && a.IsUnspecified() {
		err = invalidAddress(msgInvalidDataPath, s)
	}

	return a, err
}

// ParseRemote converts the address of a manager, whose host may be a DNS name, to HOST:PORT.
func ParseRemote(s string) (string, error) {
	host, port := SplitPort(s)
	_, ipErr := netip.ParseAddr(host)
	if strings.TrimSpace(s) == "" || !validPort(port) || ipErr != nil && strings.ContainsAny(host, ":/[] ") {
		return "", errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
			"invalid remoteAddr %q: give a manager's address as HOST or HOST:PORT", s))
	}

	return net.JoinHostPort(host, port), nil
}

// SplitPort splits [tcp://]HOST[:PORT], defaulting to [DefaultPort]. It removes the brackets of an IPv6 address.
func SplitPort(s string) (host, port string) { return splitAddr(s, DefaultPort) }

func splitAddr(s, defaultPort string) (host, port string) {
	s = strings.TrimPrefix(strings.TrimSpace(s), "tcp://")
	for _, addr := range []string{s, s + ":"} {
		if host, port, err := net.SplitHostPort(addr); err == nil {
			return host, cmp.Or(port, defaultPort)
		}
	}

	return s, defaultPort // such as an IPv6 address without brackets
}

func validPort(s string) bool {
	n, err := strconv.ParseUint(s, 10, 16)
	return err == nil && n > 0
}

// resolveHost resolves an interface name or parses an IP address. For anything else it fails with invalidMsg.
func resolveHost(s, invalidMsg string) (netip.Addr, error) {
	if ifi, err := net.InterfaceByName(s); err == nil {
		return interfaceAddr(ifi)
	}

	a, err := netip.ParseAddr(s)
	if err != nil {
		return netip.Addr{}, invalidAddress(invalidMsg, s)
	}

	return a.Unmap(), nil
}

func interfaceAddr(ifi *net.Interface) (netip.Addr, error) {
	found, err := usableAddrs(ifi)
	if err != nil {
		return netip.Addr{}, err
	}

	switch len(found) {
	case 0:
		return netip.Addr{}, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
			"interface %s has no usable IPv4 or IPv6 address", ifi.Name))
	case 1:
		return found[0], nil
	}

	return netip.Addr{}, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
		"interface %s has more than one %s address (%s)", ifi.Name, network.FamilyOf(found[0]), joinAnd(found)))
}

// candidate is an address that the node could advertise.
type candidate struct {
	addr  netip.Addr
	iface string
}

func (c candidate) String() string { return c.addr.String() + " on " + c.iface }

// detectAddr returns the host's address, if it has exactly one that other nodes could use.
func detectAddr() (netip.Addr, error) {
	all, err := net.Interfaces()
	if err != nil {
		return netip.Addr{}, err
	}

	var found []candidate
	for _, ifi := range all {
		if ifi.Flags&net.FlagUp == 0 || ifi.Flags&net.FlagLoopback != 0 || strings.HasPrefix(ifi.Name, "shoal") {
			continue
		}

		addrs, err := usableAddrs(&ifi)
		if err != nil {
			continue // the interface went away
		}

		for _, a := range addrs {
			found = append(found, candidate{a, ifi.Name})
		}
	}

	return pickOnlyCandidate(found)
}

// pickOnlyCandidate fails with Docker's message unless there is exactly one candidate. The client appends the hint to
// use --advertise-addr.
func pickOnlyCandidate(found []candidate) (netip.Addr, error) {
	if len(found) == 1 {
		return found[0].addr, nil
	}

	message := "could not find the system's IP address"
	if len(found) > 1 {
		message = "could not choose an IP address to advertise since this system has multiple addresses "
		sameInterface := true
		var addrs []netip.Addr
		for _, c := range found {
			sameInterface = sameInterface && c.iface == found[0].iface
			addrs = append(addrs, c.addr)
		}

		if sameInterface {
			message += fmt.Sprintf("on interface %s (%s)", found[0].iface, joinAnd(addrs))
		} else {
			message += fmt.Sprintf("on different interfaces (%s)", joinAnd(found))
		}
	}

	return netip.Addr{}, errdefs.ErrInvalidArgument.WithMessage(message)
}

// joinAnd formats a list as "a, b and c".
func joinAnd[T fmt.Stringer](all []T) string {
	var names []string
	for _, v := range all {
		names = append(names, v.String())
	}
	return text.List(names)
}

// usableAddrs returns the interface's IPv4 addresses or, if it has none, its IPv6 addresses, as Docker does. It skips
// link-local and floating addresses.
func usableAddrs(ifi *net.Interface) ([]netip.Addr, error) {
	addrs, err := ifi.Addrs()
	if err != nil {
		return nil, err
	}

	var prefixes []netip.Prefix
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			prefixes = append(prefixes, p)
		}
	}

	var v4, v6 []netip.Addr
	for _, p := range prefixes {
		switch {
		case p.Addr().IsLinkLocalUnicast() || isFloating(p, prefixes):
		case p.Addr().Is4():
			v4 = append(v4, p.Addr())
		default:
			v6 = append(v6, p.Addr())
		}
	}

	if len(v4) > 0 {
		return v4, nil
	}

	return v6, nil
}

// isFloating reports whether p is a single address inside a subnet of the same interface, as the swarm's floating
// addresses are. The last manager holds those just when it needs `swarm init --force-new-cluster`.
func isFloating(p netip.Prefix, all []netip.Prefix) bool {
	surrounds := func(subnet netip.Prefix) bool { return !subnet.IsSingleIP() && subnet.Contains(p.Addr()) }
	return p.IsSingleIP() && slices.ContainsFunc(all, surrounds)
}

// IsAssigned reports whether one of the host's interfaces has the address.
func IsAssigned(a netip.Addr) bool {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return false
	}
	return slices.ContainsFunc(addrs, func(have net.Addr) bool {
		p, err := netip.ParsePrefix(have.String())
		return err == nil && p.Addr().Unmap() == a.Unmap()
	})
}

// UnassignedWarnings returns a warning for each address, IP[:PORT], that a node advertises but that is not among those
// it reported. That is no error, because it is right behind NAT. A missing or truncated report yields no warning.
func UnassignedWarnings(node string, reported []netip.Addr, advertised ...string) (out []string) {
	if len(reported) == 0 || len(reported) >= network.MaxHostAddrs {
		return nil
	}

	for _, s := range advertised {
		host, _ := SplitPort(s)
		a, err := netip.ParseAddr(host)
		if err != nil || a.IsLoopback() || a.IsLinkLocalUnicast() || slices.Contains(reported, a) {
			continue
		}

		// The client recognizes the warning by its first two words.
		out = append(out, fmt.Sprintf(
			"advertised address %s is on no interface of node %s: other nodes reach it there only through NAT. "+
				`If that is not intended, run "shoal swarm update --advertise-addr" on it if it is a manager, `+
				"or rejoin with the right --advertise-addr and --data-path-addr", a, node))
	}

	return slices.Compact(out)
}
