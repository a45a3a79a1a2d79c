package routes

import (
	"net/netip"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
)

// DescribeBackends sets the Services and Tasks of c. Hashing a template takes time, so the versions of tasks that are
// in the previous configuration are taken from there. previous may be nil.
func DescribeBackends(c, previous *httproute.Config, snap *store.Snapshot) {
	c.Services = map[string]httproute.Service{}
	c.Tasks = map[netip.Addr]httproute.Task{}
	if previous == nil {
		previous = &httproute.Config{}
	}

	mesh, hasMesh := snap.IngressNetwork()
	for name := range c.Backends {
		svc, _ := snap.ServiceByName(name)
		c.Services[name] = httproute.Service{ID: svc.ID, Stack: svc.Spec.Labels[cluster.LabelStack]}

		for t := range snap.TasksByService(svc.ID) {
			if !hasMesh || t.Status.State != swarm.TaskStateRunning || !t.Address(mesh.ID).IsValid() {
				continue
			}

			addr := t.Address(mesh.ID)
			task := previous.Tasks[addr]
			if task.ID != t.ID {
				task = httproute.Task{ID: t.ID, Version: cluster.TemplateVersion(&t.Spec)}
			}
			task.Name = t.Name()
			c.Tasks[addr] = task
		}
	}
}
