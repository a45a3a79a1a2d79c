package cluster

import (
	"cmp"
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// These settings give a stack what its services take for granted on one host.
const (
	// LabelTogether makes companions of a stack's services that have the same value: all their tasks run on one node.
	LabelTogether = "shoal.together"
	// LabelVolumesFrom lists, as SERVICE[:ro] with commas, the services whose slot volumes a deploy adds to this one.
	LabelVolumesFrom = "shoal.volumes-from"

	// LabelNetworkOf and LabelPIDOf, on containers, name a service as in the stack's file. A task runs in that namespace
	// of the service's task on its node, which is its donor, and ends with it.
	LabelNetworkOf = "shoal.network-of"
	LabelPIDOf     = "shoal.pid-of"

	// OptionAddress is the option of a service's network that fixes the IPv4 address of its only replica.
	OptionAddress = "shoal.ipv4-address"
)

// DonorLabels lists the labels by which a task joins another's namespace.
var DonorLabels = []string{LabelNetworkOf, LabelPIDOf}

// Donors returns the services, named as in the stack's file, whose namespaces a template's tasks join.
func Donors(t *swarm.TaskSpec) (names []string) {
	for _, label := range DonorLabels {
		if t.ContainerSpec != nil && t.ContainerSpec.Labels[label] != "" {
			names = append(names, t.ContainerSpec.Labels[label])
		}
	}
	return names
}

// FixedAddress returns the address that [OptionAddress] asks for, or the zero address.
func FixedAddress(n swarm.NetworkAttachmentConfig) (addr netip.Addr) {
	if text := n.DriverOpts[OptionAddress]; text != "" {
		addr, _ = netip.ParseAddr(text) // validated with the spec
	}
	return addr
}

// HasFixedAddress reports whether a template has [OptionAddress] on any network.
func HasFixedAddress(t *swarm.TaskSpec) bool {
	return slices.ContainsFunc(t.Networks, func(n swarm.NetworkAttachmentConfig) bool { return FixedAddress(n).IsValid() })
}

const anchorInName = "_host-folder."

// AnchorName returns the name of the anchor of a node's folder: an empty volume that the folder's users in a stack mount,
// so that the swarm knows which node has their data.
func AnchorName(stack, folder string) string {
	return stack + anchorInName + PathInName(path.Join("/", folder)[1:])
}

// HostFolderOf returns the path of the node that a mount shows, or "". That is the source of a bind mount, or the
// device of a volume with the option `o: bind`.
func HostFolderOf(m mount.Mount) string {
	if m.Type == mount.TypeBind {
		return path.Clean(m.Source)
	}
	if m.VolumeOptions == nil || m.VolumeOptions.DriverConfig == nil {
		return ""
	}

	driver := m.VolumeOptions.DriverConfig
	flags, device := strings.Split(driver.Options["o"], ","), driver.Options["device"]
	isBind := slices.Contains(flags, "bind") || slices.Contains(flags, "rbind")
	if cmp.Or(driver.Name, "local") != "local" || !isBind || !path.IsAbs(device) {
		return ""
	}
	return path.Clean(device)
}

// AnchorOverlaps reports whether a volume is any stack's anchor for a folder, or for one above or below that folder.
func AnchorOverlaps(volume, folder string) bool {
	_, anchored, isAnchor := strings.Cut(volume+".", anchorInName)
	other := PathInName(path.Join("/", folder)[1:]) + "."
	return isAnchor && (strings.HasPrefix(anchored, other) || strings.HasPrefix(other, anchored))
}

// IsAnchor reports whether a volume's name is an [AnchorName].
func IsAnchor(volume string) bool { return strings.Contains(volume, anchorInName) }

func validateTogether(s *swarm.ServiceSpec) error {
	stack, donors := s.Labels[LabelStack], Donors(&s.TaskTemplate)
	switch {
	case stack == "" && (len(donors) > 0 || s.Labels[LabelTogether] != ""):
		return invalidArgument("the labels %s, %s and %s are for the services of a stack: deploy %s with one",
			LabelTogether, LabelNetworkOf, LabelPIDOf, s.Name)
	case s.Labels[LabelTogether] != "" && (s.Mode.Global != nil || s.Mode.GlobalJob != nil):
		return invalidArgument("a global service cannot stay on one node: remove its label %s", LabelTogether)
	case slices.Contains(donors, strings.TrimPrefix(s.Name, stack+"_")):
		return invalidArgument("%s cannot join its own namespace: name another service", s.Name)
	}

	c := cmp.Or(s.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	hasOwn := len(s.TaskTemplate.Networks)+len(PortsOf(s))+len(c.Hosts) > 0 || c.Hostname != "" ||
		c.DNSConfig != nil && len(c.DNSConfig.Nameservers) > 0 || s.Labels[labelPrefix+"http"] != ""
	if donor := c.Labels[LabelNetworkOf]; donor != "" && hasOwn {
		return invalidArgument("in the network of %s, a service has no networks, ports, routes, hostname, dns or "+
			"extra hosts of its own: give them to %[1]s", donor)
	}
	return nil
}

func validateFixedAddresses(s *swarm.ServiceSpec) error {
	startsFirst := func(c *swarm.UpdateConfig) bool { return c != nil && c.Order == swarm.UpdateOrderStartFirst }
	r := cmp.Or(s.Mode.Replicated, &swarm.ReplicatedService{})
	hasSeveral := r.Replicas != nil && *r.Replicas > 1 || s.Mode != swarm.ServiceMode{Replicated: s.Mode.Replicated} ||
		s.Labels[labelPrefix+"autoscale.max"] != ""

	for _, n := range s.TaskTemplate.Networks {
		switch text, isSet := n.DriverOpts[OptionAddress]; {
		case !isSet:
		case !FixedAddress(n).Is4():
			return invalidArgument("invalid IPv4 address %q: write it like 10.1.0.5", text)
		case hasSeveral, startsFirst(s.UpdateConfig), startsFirst(s.RollbackConfig), WantsCanaries(s):
			return invalidArgument("only one task can have the address %s: remove it, or run one replica "+
				"without start-first or canaries", text)
		}
	}
	return nil
}
