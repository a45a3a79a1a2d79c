package view

import (
	"slices"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/published"
	"shoal.dev/shoal/internal/cluster/store"
)

// listPortAddresses returns where a service's published ports answer, as `shoal status` prints it.
func (r Reader) listPortAddresses(svc *cluster.Service) (addresses []string) {
	if len(svc.Endpoint.Ports) == 0 {
		return nil
	}

	var tasks []swarm.Task
	for t := range r.Records.TasksByService(svc.ID) {
		if len(t.Status.PortStatus.Ports) > 0 {
			tasks = append(tasks, t.Task)
		}
	}

	for _, address := range r.findHosts().List(&svc.Service, tasks) {
		line := address.String()
		if address.Host == "" {
			line = formatPort(address.Port)
		} else if address.BypassesBalancer {
			line += " (not on the load balancer)"
		}

		if address.Port.PublishedPort != 0 {
			addresses = append(addresses, line)
		}
	}
	slices.Sort(addresses)
	return slices.Compact(addresses)
}

// findHosts prefers the swarm's public address and the console's host name, since in a cloud the nodes' own addresses
// are private. Only a person who sees the nodes gets their addresses.
func (r Reader) findHosts() published.Hosts {
	public := r.Records.PublicAddress(r.Balancer)
	hosts := published.Hosts{Default: public.IP, Balancer: public.Balancer}
	hosts.ListNodes = sync.OnceValue(func() (nodes []swarm.Node) {
		for n := range store.List[*cluster.Node](r.Records) {
			if r.sees("") {
				nodes = append(nodes, n.Node)
			}
		}
		return nodes
	})

	leader, hasLeader := store.Get[*cluster.Node](r.Records, r.Leader)
	switch console := r.Records.Console(); {
	case hosts.Default != "":
	case console != nil && console.Spec.Host != "":
		hosts.Default = console.Spec.Host
	case hasLeader && r.sees(""):
		hosts.Default = leader.ManagerHost()
	}
	return hosts
}
