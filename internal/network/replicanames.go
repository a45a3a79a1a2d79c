package network

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/template"
)

// ownSuffix equals dns.OwnSuffix. It is part of a name, not a field, so that older nodes pass it on and ignore it.
const ownSuffix = "@task"

// replicaName is a name of a task that a Compose file can refer to, and that the task's successor has too.
type replicaName struct {
	name  string
	addrs []netip.Addr // the task's
}

// addHostNames adds a task's short container ID, its hostname, and the name that Compose would give it.
func (ob *overlayBuilder) addHostNames(t *cluster.Task, n *cluster.Node, addrs []netip.Addr) {
	// Only a running task has the ID among its names, because managers derive no network again for the ID of any other.
	isRunning := t.Status.State == swarm.TaskStateRunning
	if c := t.Status.ContainerStatus; isRunning && c != nil && len(c.ContainerID) >= shortIDLength {
		ob.addHostName(c.ContainerID[:shortIDLength], addrs)
	}

	var lasting []string
	isCompose := cluster.IsComposeMode(t.Labels)
	if stack := t.Labels[cluster.LabelStack]; isCompose && t.Slot > 0 {
		name := stack + "-" + strings.TrimPrefix(t.ServiceName, stack+"_") + "-" + strconv.Itoa(t.Slot)
		ob.addHostName(name, addrs)
		lasting = append(lasting, name)
	}

	node := template.Node{
		ID:           n.ID,
		Hostname:     n.Description.Hostname,
		OS:           n.Description.Platform.OS,
		Architecture: n.Description.Platform.Architecture,
	}
	if name := template.Hostname(t, node); name != "" {
		ob.addHostName(name, addrs)
		if c := t.Spec.ContainerSpec; c != nil && c.Hostname != "" {
			lasting = append(lasting, name)
		}
	}

	if isCompose && !t.TakesVIP {
		for _, name := range lasting {
			ob.replicas[t.ServiceID] = append(ob.replicas[t.ServiceID], replicaName{strings.ToLower(name), addrs})
		}
	}
}

// shortIDLength is the length of the container ID prefix that serves as the default hostname.
const shortIDLength = 12

func (ob *overlayBuilder) addHostName(name string, addrs []netip.Addr) {
	name = strings.ToLower(name)
	ob.hosts[name] = append(ob.hosts[name], addrs...)
}

// pointReplicaNamesAtVIPs gives the names of a service's only replica the service's VIPs. nginx resolves a name once,
// and would lose the replica with its next task. The task itself still gets its own address.
func (ob *overlayBuilder) pointReplicaNamesAtVIPs(
	s *cluster.Service,
	attachment swarm.NetworkAttachmentConfig,
	vips []netip.Addr,
) {
	isSingle := s.Spec.Mode.Replicated != nil && s.Replicas() == 1 && !cluster.Autoscales(&s.Spec)
	if !isSingle || len(vips) == 0 || cluster.FixedAddress(attachment).IsValid() {
		return
	}

	for _, r := range ob.replicas[s.ID] {
		isSame := func(name string) bool { return strings.EqualFold(name, r.name) }
		if isSame(s.Spec.Name) || slices.ContainsFunc(attachment.Aliases, isSame) {
			continue
		}

		isOfTask := func(a netip.Addr) bool { return slices.Contains(r.addrs, a) }
		ob.hosts[r.name] = append(slices.DeleteFunc(ob.hosts[r.name], isOfTask), vips...)
		ob.addHostName(r.name+ownSuffix, r.addrs)
	}
}
