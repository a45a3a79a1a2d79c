package routes

import (
	"maps"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
)

// Backends is what the tasks contribute to a configuration.
type Backends struct {
	// Addrs holds the addresses of the tasks that take new connections, by service ID.
	Addrs map[string][]netip.Addr
	// Known holds the Tasks of an earlier configuration, if any. Their templates need not be hashed again.
	Known map[netip.Addr]httproute.Task
}

// UpdateBackends returns old with the backends in snap. It derives only the services whose addresses differ, and
// those whose IDs are in touched, since their record or one of their tasks has changed. No event may have outdated
// old's table.
func UpdateBackends(
	old *httproute.Config,
	snap *store.Snapshot,
	addrs map[string][]netip.Addr,
	touched map[string]bool,
) *httproute.Config {
	var stale []string
	for name, svc := range old.Services {
		if touched[svc.ID] || !slices.Equal(old.Backends[name], addrs[svc.ID]) {
			stale = append(stale, name)
		}
	}
	if len(stale) == 0 {
		return old
	}

	c := *old
	c.Backends, c.Services, c.Canaries = maps.Clone(c.Backends), maps.Clone(c.Services), maps.Clone(c.Canaries)
	c.Tasks, c.ExposedPorts = maps.Clone(c.Tasks), maps.Clone(c.ExposedPorts)

	// An address may have passed from one of these services to another.
	for _, name := range stale {
		removeService(&c, name)
	}
	for _, name := range stale {
		Backends{addrs, old.Tasks}.addService(&c, snap, name)
	}

	return &c
}

// removeService undoes addService.
func removeService(c *httproute.Config, name string) {
	for _, addr := range c.Backends[name] {
		delete(c.Tasks, addr)
		delete(c.ExposedPorts, addr)
	}

	delete(c.Backends, name)
	delete(c.Services, name)
	delete(c.Canaries, name)
}

// addService adds a service and its backends to c, unless it is there or does not exist. What it adds may depend only
// on that service, its tasks and the edge's settings.
func (b Backends) addService(c *httproute.Config, snap *store.Snapshot, name string) {
	svc, exists := snap.ServiceByName(name)
	if _, added := c.Services[name]; added || !exists {
		return
	}

	addrs := b.Addrs[svc.ID]
	c.Backends[name] = addrs
	c.Services[name] = httproute.Service{
		ID:        svc.ID,
		Stack:     svc.Spec.Labels[cluster.LabelStack],
		AccessLog: svc.AccessLogMode(c.AccessLog),
		Gap:       svc.Gap,
		Sleep:     svc.SleepRoute(),
	}

	mesh, ok := snap.IngressNetwork()
	if !ok {
		return
	}

	isBackend := map[netip.Addr]bool{}
	for _, addr := range addrs {
		isBackend[addr] = true
	}

	for t := range snap.TasksByService(svc.ID) {
		if addr := t.Address(mesh.ID); isBackend[addr] && !t.Ended() {
			b.addTask(c, t, addr)
		}
	}

	markCanaries(c, svc)
}

func (b Backends) addTask(c *httproute.Config, t *cluster.Task, addr netip.Addr) {
	task := b.Known[addr]
	if task.ID != t.ID {
		task = httproute.Task{ID: t.ID, Version: cluster.TemplateVersion(&t.Spec)}
	}

	task.Name = t.Name()
	c.Tasks[addr] = task
	if t.ExposedPort != 0 {
		c.ExposedPorts[addr] = t.ExposedPort
	}
}
