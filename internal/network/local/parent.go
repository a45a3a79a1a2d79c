package local

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// optionParent names the interface of the host that a network of the drivers macvlan and ipvlan is on; Docker's.
const optionParent = "parent"

// parentDriver is a driver that puts containers on a link of the host's, with its option for how they are there and what that may
// be, the default first; all Docker's.
type parentDriver struct {
	modeOption  string
	modes       []string
	dummyPrefix string // what the name of an interface begins with that stands for a missing parent
}

var parentDrivers = map[string]parentDriver{
	"macvlan": {"macvlan_mode", []string{"bridge", "vepa", "passthru", "private"}, "dm-"},
	"ipvlan":  {"ipvlan_mode", []string{"l2", "l3", "l3s"}, "di-"},
}

// optionFlag says how containers on an ipvlan network reach each other; Docker's.
const optionFlag = "ipvlan_flag"

var ipvlanFlags = []string{"bridge", "private", "vepa"}

// IsBridge says whether the network is a bridge of this host. Others have no interface and no rules on it, and no port is
// published on them.
func (n *Network) IsBridge() bool { return n.Driver == "bridge" }

// Parent is the interface of the host that a network of the drivers macvlan and ipvlan is on; "" for other drivers. For one
// that names none it is an interface that leads nowhere, see Nowhere.
func (n *Network) Parent() string {
	d, ok := parentDrivers[n.Driver]
	if !ok {
		return ""
	}
	return cmp.Or(n.Options[optionParent], d.dummyPrefix+n.ID[:min(12, len(n.ID))])
}

// HasDummyParent says whether the network's parent is one that leads nowhere: its containers have each other only.
func (n *Network) HasDummyParent() bool {
	_, ok := parentDrivers[n.Driver]
	return ok && n.Options[optionParent] == ""
}

// NoEgress says whether the network has no way out of its own.
func (n *Network) NoEgress() bool { return n.Internal || n.IsOverlay() || n.HasDummyParent() }

// ParentMode is how its containers are on the parent: bridge, vepa, passthru or private for macvlan, l2, l3 or l3s for ipvlan.
func (n *Network) ParentMode() string {
	d := parentDrivers[n.Driver]
	return cmp.Or(n.Options[d.modeOption], append(d.modes, "")[0])
}

// ParentFlag is how containers on a network of the driver ipvlan reach each other: bridge, private or vepa.
func (n *Network) ParentFlag() string { return cmp.Or(n.Options[optionFlag], ipvlanFlags[0]) }

// VLAN is what the name of a parent says that is one of a VLAN, as eth0.10 does: the interface that it is on, and which VLAN.
// The identifier is 0 if the name says none.
func (n *Network) VLAN() (base string, id int) {
	base, number, _ := strings.Cut(n.Parent(), ".")
	id, _ = strconv.Atoi(number)
	return base, id
}

func (n *Network) checkParent() error {
	d := parentDrivers[n.Driver]
	if m := n.ParentMode(); !slices.Contains(d.modes, m) {
		return invalid("requested %s mode '%s' is not valid, '%s' mode is the %[1]s driver default", n.Driver, m, d.modes[0])
	}
	if f := n.ParentFlag(); n.Driver == "ipvlan" && !slices.Contains(ipvlanFlags, f) {
		return invalid("requested ipvlan flag '%s' is not valid, 'bridge' is the ipvlan driver default", f)
	}
	if n.Parent() == "lo" {
		return invalid("loopback interface is not a valid %s parent link", n.Driver)
	}

	return nil
}
