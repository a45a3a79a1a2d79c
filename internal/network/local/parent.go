package local

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// optionParent is Docker's option for the host interface of a macvlan or ipvlan network.
const optionParent = "parent"

// parentDriver describes a driver that attaches containers to a host interface. The values are Docker's.
type parentDriver struct {
	modeOption  string
	modes       []string // the default comes first
	dummyPrefix string   // name prefix of the dummy interface used when no parent is given
}

var parentDrivers = map[string]parentDriver{
	"macvlan": {"macvlan_mode", []string{"bridge", "vepa", "passthru", "private"}, "dm-"},
	"ipvlan":  {"ipvlan_mode", []string{"l2", "l3", "l3s"}, "di-"},
}

// optionFlag is Docker's option for how containers on an ipvlan network reach each other.
const optionFlag = "ipvlan_flag"

var ipvlanFlags = []string{"bridge", "private", "vepa"}

// IsBridge reports whether the network uses the bridge driver. Only such networks have a bridge, rules and published
// ports on the host.
func (n *Network) IsBridge() bool { return n.Driver == "bridge" }

// Parent returns the parent interface of a macvlan or ipvlan network, or "" for other drivers. It defaults to a dummy
// interface.
func (n *Network) Parent() string {
	d, ok := parentDrivers[n.Driver]
	if !ok {
		return ""
	}
	return cmp.Or(n.Options[optionParent], d.dummyPrefix+n.ID[:min(12, len(n.ID))])
}

// HasDummyParent reports whether the parent is a dummy interface, so that containers reach only each other.
func (n *Network) HasDummyParent() bool {
	_, ok := parentDrivers[n.Driver]
	return ok && n.Options[optionParent] == ""
}

// NoEgress reports whether the network gives its containers no default gateway.
func (n *Network) NoEgress() bool { return n.Internal || n.IsOverlay() || n.HasDummyParent() }

// ParentMode returns bridge, vepa, passthru or private for macvlan, and l2, l3 or l3s for ipvlan.
func (n *Network) ParentMode() string {
	d := parentDrivers[n.Driver]
	return cmp.Or(n.Options[d.modeOption], append(d.modes, "")[0])
}

// ParentFlag returns the ipvlan flag: bridge, private or vepa.
func (n *Network) ParentFlag() string { return cmp.Or(n.Options[optionFlag], ipvlanFlags[0]) }

// VLAN splits a parent name such as eth0.10 into the base interface and the VLAN ID, which is 0 if there is none.
func (n *Network) VLAN() (base string, id int) {
	base, number, _ := strings.Cut(n.Parent(), ".")
	id, _ = strconv.Atoi(number)
	return base, id
}

func (n *Network) checkParent() error {
	d := parentDrivers[n.Driver]
	if m := n.ParentMode(); !slices.Contains(d.modes, m) {
		return invalid("requested %s mode '%s' is not valid, '%s' mode is the %[1]s driver default",
			n.Driver, m, d.modes[0])
	}
	if f := n.ParentFlag(); n.Driver == "ipvlan" && !slices.Contains(ipvlanFlags, f) {
		return invalid("requested ipvlan flag '%s' is not valid, 'bridge' is the ipvlan driver default", f)
	}
	if n.Parent() == "lo" {
		return invalid("loopback interface is not a valid %s parent link", n.Driver)
	}

	return nil
}
