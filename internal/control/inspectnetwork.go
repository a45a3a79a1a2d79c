package control

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	apinetwork "github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
)

// Network returns a swarm network by name or ID, with the nodes that have tasks on it. With verbose, it includes the
// network's services with their VIPs and tasks.
func (c *Control) Network(ctx context.Context, ref string, verbose bool) (*apinetwork.Inspect, error) {
	snap, n, err := readVisible(ctx, c, "network", ref, networkName)
	if err != nil {
		return nil, err
	}

	out := inspectNetwork(n)
	if view := visible.To(ctx); !view.IsWhole() {
		return new(view.Network(out)), nil
	}

	out.Peers = []apinetwork.PeerInfo{}
	if verbose {
		out.Services = map[string]apinetwork.ServiceInfo{}
		for s := range store.List[*cluster.Service](snap) {
			if info := networkServiceInfo(s, n.ID); info != nil {
				out.Services[s.Spec.Name] = *info
			}
		}
	}

	isPeer := map[string]bool{}
	for t := range snap.AttachedTasks() {
		addr := t.Address(n.ID)
		if !addr.IsValid() {
			continue
		}

		node, ok := store.Get[*cluster.Node](snap, t.NodeID)
		if !ok {
			continue
		}

		if !isPeer[node.ID] {
			isPeer[node.ID] = true
			host, _ := netip.ParseAddr(node.Status.Addr)
			name := node.Description.Hostname + "-" + node.ID[:min(12, len(node.ID))]
			out.Peers = append(out.Peers, apinetwork.PeerInfo{Name: name, IP: host})
		}

		if info, ok := out.Services[t.ServiceName]; ok && t.Status.State == swarm.TaskStateRunning && !t.IsSide() {
			info.Tasks = append(info.Tasks, apinetwork.Task{
				Name:       taskName(t),
				EndpointID: t.ID,
				EndpointIP: addr,
				Info:       map[string]string{"Host IP": node.Status.Addr},
			})
			out.Services[t.ServiceName] = info
		}
	}

	slices.SortFunc(out.Peers, func(a, b apinetwork.PeerInfo) int { return cmp.Compare(a.Name, b.Name) })
	return &out, nil
}

// networkServiceInfo returns a service's VIP and ports on a network, or nil if it is not attached. The caller adds
// the tasks.
func networkServiceInfo(s *cluster.Service, networkID string) *apinetwork.ServiceInfo {
	if !slices.Contains(s.NetworkIDs(), networkID) {
		return nil
	}

	out := &apinetwork.ServiceInfo{Ports: []string{}, Tasks: []apinetwork.Task{}}
	for _, v := range s.Endpoint.VirtualIPs {
		if v.NetworkID == networkID && !out.VIP.IsValid() { // the IPv4 address comes first
			out.VIP = v.Addr.Addr()
		}
	}

	for _, p := range s.Endpoint.Ports {
		out.Ports = append(out.Ports, fmt.Sprintf("Target: %d, Publish: %d", p.TargetPort, p.PublishedPort))
	}

	return out
}
