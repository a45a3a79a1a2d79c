package control

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	apinetwork "github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// firstVNI is the first VXLAN network identifier in Swarm's range for overlay networks.
	firstVNI = 4096
	// IngressVNI is that of a new swarm's routing mesh, from which its networks count on. It is far from those of a
	// Docker swarm on the same hosts, and has the low 16 bits of firstVNI, which number the IPv6 subnets.
	IngressVNI = 1<<20 + firstVNI
)

// defaultSubnetSize is Swarm's default prefix length for subnets allocated from the address pools.
const defaultSubnetSize = 24

// NewIngress returns the dual-stack ingress network for a new swarm.
func NewIngress(subnet netip.Prefix, swarmID string) *cluster.Network {
	n := &cluster.Network{}
	n.ID = cluster.NewID()
	n.Spec.Name = "ingress"
	n.Spec.Labels = map[string]string{}
	n.Spec.Ingress = true
	n.Spec.IPv6Enabled = true
	n.Spec.DriverConfiguration = &swarm.Driver{Name: "overlay"}

	n.DriverState = swarm.Driver{
		Name:    "overlay",
		Options: map[string]string{cluster.OptionVNI: strconv.Itoa(IngressVNI)},
	}

	n.IPAMOptions = &swarm.IPAMOptions{Driver: swarm.Driver{Name: "default"}}
	for _, p := range []netip.Prefix{subnet, uniqueLocalSubnet(swarmID, IngressVNI%(1<<16))} {
		n.IPAMOptions.Configs = append(n.IPAMOptions.Configs, swarm.IPAMConfig{Subnet: p, Gateway: p.Addr().Next()})
	}

	n.Spec.IPAMOptions = &swarm.IPAMOptions{
		Driver:  swarm.Driver{Name: "default"},
		Configs: slices.Clone(n.IPAMOptions.Configs),
	}
	return n
}

// Networks lists the swarm's networks. It fails on a node that is not a manager.
func (c *Control) Networks(ctx context.Context) ([]apinetwork.Inspect, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	view := visible.To(ctx)
	var out []apinetwork.Inspect
	for n := range visible.List[*cluster.Network](view, snap) {
		out = append(out, view.Network(inspectNetwork(n)))
	}

	return out, nil
}

func inspectNetwork(n *cluster.Network) apinetwork.Inspect {
	out := apinetwork.Inspect{}
	out.Name = n.Spec.Name
	out.ID = n.ID
	out.Created = n.CreatedAt
	out.Scope = "swarm"
	out.Driver = "overlay"
	out.EnableIPv4 = true
	out.EnableIPv6 = n.Spec.IPv6Enabled
	out.Internal = n.Spec.Internal
	out.Attachable = n.Spec.Attachable
	out.Ingress = n.Spec.Ingress
	out.Options = maps.Clone(n.DriverState.Options)
	out.Labels = maps.Clone(n.Spec.Labels)
	out.IPAM.Driver = "default"
	if n.IPAMOptions != nil {
		out.IPAM.Options = maps.Clone(n.IPAMOptions.Driver.Options)
		for _, c := range n.IPAMOptions.Configs {
			aux := maps.Clone(n.Reserved)
			maps.DeleteFunc(aux, func(_ string, a netip.Addr) bool { return !c.Subnet.Contains(a) })
			out.IPAM.Config = append(out.IPAM.Config, apinetwork.IPAMConfig{
				Subnet:     c.Subnet,
				IPRange:    c.Range,
				Gateway:    c.Gateway,
				AuxAddress: aux,
			})
		}
	}

	return out
}

// CreateNetwork creates an overlay network and allocates its subnets and VNI.
func (c *Control) CreateNetwork(ctx context.Context, r apinetwork.CreateRequest) (id string, err error) {
	m, err := c.ActiveManager()
	if err != nil {
		return "", err
	}
	if err := cluster.ValidateNetwork(r); err != nil {
		return "", err
	}
	if err := cluster.CheckNetworkSupported(r); err != nil {
		return "", err
	}

	n := newNetwork(r)
	n.ID = once.RecordID(ctx)
	host, err := m.readHostNetworks()
	if err != nil {
		return "", err
	}

	return n.ID, m.Update(ctx, func(tx *store.Tx) error {
		if err := checkCreation(ctx, tx.Snapshot, n); err != nil {
			return err
		}
		if o, ok := tx.IngressNetwork(); ok && r.Ingress {
			return errdefs.ErrAlreadyExists.WithMessage(fmt.Sprintf("ingress network (%s) is already present", o.ID))
		}
		if _, ok := tx.NetworkByName(r.Name); ok || r.Name == "ingress" && !r.Ingress {
			return errdefs.ErrAlreadyExists.WithMessage("network with name " + r.Name + " already exists")
		}

		n := n.Clone().(*cluster.Network)
		if err := allocateNetwork(tx, n, host); err != nil {
			return err
		}

		tx.Write(store.Create(n))
		tx.Write(store.Create(&cluster.Claim{
			ID:        cluster.ClaimName(cluster.KindNetwork, r.Name),
			Owner:     n.ID,
			OwnerName: r.Name,
		}))
		tx.Write(store.Create(&cluster.Claim{ID: cluster.ClaimVNI(n.VNI()), Owner: n.ID, OwnerName: r.Name}))
		for _, a := range reservedAddrs(n) {
			tx.Write(store.Create(&cluster.Claim{ID: cluster.ClaimAddr(n.ID, a), Owner: n.ID, OwnerName: r.Name}))
		}

		return nil
	})
}

// reservedAddrs returns the network's auxiliary addresses, except gateways, which are never allocated anyway.
func reservedAddrs(n *cluster.Network) []netip.Addr {
	all := slices.SortedFunc(maps.Values(n.Reserved), netip.Addr.Compare)
	return slices.DeleteFunc(slices.Compact(all), func(a netip.Addr) bool {
		return slices.ContainsFunc(n.Subnets(), func(c swarm.IPAMConfig) bool { return c.Gateway == a })
	})
}

// newNetwork converts a request to a record with nothing allocated yet.
func newNetwork(r apinetwork.CreateRequest) *cluster.Network {
	n := &cluster.Network{}
	n.Spec.Name = r.Name
	n.Spec.Labels = maps.Clone(r.Labels)
	if n.Spec.Labels == nil {
		n.Spec.Labels = map[string]string{}
	}

	n.Spec.Internal = r.Internal
	n.Spec.Attachable = r.Attachable
	n.Spec.Ingress = r.Ingress
	n.Spec.Scope = "swarm"
	n.Spec.DriverConfiguration = &swarm.Driver{Name: "overlay", Options: maps.Clone(r.Options)}
	n.Spec.IPAMOptions = &swarm.IPAMOptions{Driver: swarm.Driver{Name: "default"}}
	n.Spec.IPv6Enabled = cluster.WantsIPv6(r)
	if r.IPAM != nil {
		n.Spec.IPAMOptions.Driver.Options = maps.Clone(r.IPAM.Options)
		for _, c := range r.IPAM.Config {
			// As in Docker, IPv6 subnets are ignored if IPv6 is off.
			if !c.Subnet.IsValid() || c.Subnet.Addr().Is6() && !n.Spec.IPv6Enabled {
				continue
			}

			n.Spec.IPAMOptions.Configs = append(n.Spec.IPAMOptions.Configs, swarm.IPAMConfig{
				Subnet:  c.Subnet,
				Range:   c.IPRange,
				Gateway: c.Gateway,
			})
			for name, a := range c.AuxAddress {
				if n.Reserved == nil {
					n.Reserved = map[string]netip.Addr{}
				}

				n.Reserved[name] = a
			}
		}
	}

	return n
}

// describeTask names a task, or an attachment's container, for an error message.
func describeTask(ctx context.Context, snap *store.Snapshot, t *cluster.Task) string {
	if !visible.To(ctx).Sees(snap, t) {
		return "a container outside your stacks"
	}

	spec := t.Spec.NetworkAttachmentSpec
	if spec == nil {
		return "task " + t.ID
	}

	return fmt.Sprintf("container %.12s on node %s", spec.ContainerID, NodeDisplayName(snap, t.NodeID))
}

// RemoveNetwork removes a network that no service, task or container uses. Unless prune is set, it waits briefly for
// containers that have just exited to detach.
func (c *Control) RemoveNetwork(ctx context.Context, ref string, prune bool) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	if !prune {
		m.waitDetached(ctx, ref)
	}

	return m.updateUnlessProtected(ctx, func(tx *store.Tx) error {
		n, err := findTarget(ctx, tx.Snapshot, "network", ref, networkName)
		if err != nil {
			return err
		}

		var users []string
		for s := range store.List[*cluster.Service](tx.Snapshot) {
			if n.Spec.Ingress && tx.NeedsMesh(s) {
				return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
					"ingress network cannot be removed because service %s depends on it", s.Spec.Name))
			}

			if slices.Contains(s.NetworkIDs(), n.ID) {
				users = append(users, s.Spec.Name)
			}
		}

		if len(users) > 0 {
			slices.Sort(users)
			users = visible.To(ctx).ServiceNames(tx.Snapshot, users)
			return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf("network %s is in use by %s %s",
				n.Spec.Name, text.Plural(len(users), "service"), strings.Join(users, ", ")))
		}

		for t := range tx.AttachedTasks() {
			if n.Spec.Ingress || !t.WantsToRun() || !t.Address(n.ID).IsValid() {
				continue
			}

			// Tasks that are stopping, or whose service is gone, do not block the removal. Their node tears down its
			// segment once they have exited.
			if _, exists := store.Get[*cluster.Service](tx.Snapshot, t.ServiceID); exists || t.ServiceID == "" {
				return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
					"network %s is in use by %s", n.Spec.Name, describeTask(ctx, tx.Snapshot, t)))
			}
		}

		tx.Write(store.Delete(n))
		releaseClaim(tx, cluster.ClaimName(cluster.KindNetwork, n.Spec.Name), n.ID)
		releaseClaim(tx, cluster.ClaimVNI(n.VNI()), n.ID)
		for _, a := range reservedAddrs(n) {
			releaseClaim(tx, cluster.ClaimAddr(n.ID, a), n.ID)
		}

		// Bump the claim's version, so that a concurrent subnet allocation retries.
		if cl, ok := store.Get[*cluster.Claim](tx.Snapshot, cluster.ClaimPools); ok {
			tx.Write(store.PutSpec(cl))
		}

		return nil
	})
}

func networkName(n *cluster.Network) string { return n.Spec.Name }

// checkIngressExists rejects a service that starts to publish ports on the routing mesh while there is no ingress
// network. Its old tasks would be stopped for new ones that cannot start. old is nil for a new service.
func checkIngressExists(snap *store.Snapshot, s, old *cluster.Service) error {
	if _, ok := snap.IngressNetwork(); ok || !snap.NeedsMesh(s) || old != nil && snap.NeedsMesh(old) {
		return nil
	}
	return errdefs.ErrFailedPrecondition.WithMessage(
		"service needs ingress network, but no ingress network is present: " +
			"create one with 'network create --driver overlay --ingress', or publish the ports with mode=host")
}

// resolveNetworks replaces network names in spec with IDs and rejects networks that a service cannot join. If a
// network is removed concurrently, the service's tasks report that they are waiting for it. A network that the
// person in ctx does not see is not found, unless an admin has given it to the service old, which may be nil.
func resolveNetworks(ctx context.Context, snap *store.Snapshot, spec *swarm.ServiceSpec, old *cluster.Service) error {
	if len(spec.TaskTemplate.Networks) == 0 {
		return nil
	}

	list := slices.Clone(spec.TaskTemplate.Networks)
	seen := map[string]bool{}
	for i, a := range list {
		if a.Target == cluster.HostNetwork && len(list) > 1 {
			return invalidArgument("a service on the host's own network cannot be on others as well")
		}
		if cluster.IsNodeLocalNetwork(a.Target) {
			continue
		}

		n, err := findVisible(ctx, snap, "network", a.Target, networkName)
		if err != nil && hasHad(old, a.Target) {
			n, err = findRecord(snap, "network", a.Target, networkName)
		}
		if err != nil {
			return err
		}
		if n.Spec.Ingress {
			return invalidArgument("Service cannot be explicitly attached to the ingress network %q", n.ID)
		}
		if seen[n.ID] {
			return invalidArgument("network %s is named twice", n.Spec.Name)
		}

		seen[n.ID] = true
		list[i].Target = n.ID
	}

	spec.TaskTemplate.Networks = list
	return nil
}
