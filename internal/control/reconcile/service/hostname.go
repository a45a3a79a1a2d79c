package service

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// A replica's lasting host name is derived from its service's name and its slot, so it needs no record. The exception
// is a replica that has run under its container's ID, as before version 0.5. It keeps that name, which a claim stores.

// chooseHostname returns the [cluster.Task.Hostname] of a new task.
func (b *planBuilder) chooseHostname(t *cluster.Task) string {
	if !getsDefaultHostname(&t.Spec) {
		return ""
	}
	if name := b.presentHostnames()[t.Name()]; name != "" {
		return name
	}
	if claim, ok := store.Get[*cluster.Claim](b.snap, cluster.ClaimHostname(t.Name())); ok {
		return claim.OwnerName
	}
	return cluster.DerivedHostname(t.Name())
}

// getsDefaultHostname reports whether a template's containers have no host name from their user, their node or
// another container.
func getsDefaultHostname(template *swarm.TaskSpec) bool {
	c := template.ContainerSpec
	return c != nil && c.Hostname == "" && c.Labels[cluster.LabelNetworkOf] == "" &&
		!cluster.UsesNetwork(template, cluster.HostNetwork)
}

// findPresentHostnames returns the default host name with which each replica has last run, by [cluster.Task.Name].
func findPresentHostnames(snap *store.Snapshot, svc *cluster.Service) map[string]string {
	if !cluster.KeepsIdentity(&svc.Spec) {
		return nil
	}

	names, latest := map[string]string{}, map[string]*cluster.Task{}
	for t := range snap.TasksByService(svc.ID) {
		name := defaultHostnameOf(t)
		if name == "" || !t.IsKnownToHaveRun() || t.IsCanary() {
			continue
		}

		replica := t.Name()
		if other := latest[replica]; other == nil || outranks(t, other) {
			names[replica], latest[replica] = name, t
		}
	}
	return names
}

// defaultHostnameOf returns the host name that Shoal has given to the task's container, or "".
func defaultHostnameOf(t *cluster.Task) string {
	if t.Hostname != "" || !getsDefaultHostname(&t.Spec) {
		return t.Hostname
	}
	if c := t.Status.ContainerStatus; c != nil && len(c.ContainerID) >= cluster.HostnameLength {
		return c.ContainerID[:cluster.HostnameLength]
	}
	return ""
}

// RecordHostnames returns the changes that store the host names which would be lost with the swarm's tasks.
func RecordHostnames(snap *store.Snapshot) (changes []store.Change) {
	for svc := range store.List[*cluster.Service](snap) {
		changes = append(changes, claimHostnames(snap, findPresentHostnames(snap, svc))...)
	}
	return changes
}

// recordHostnames stores the service's inherited host names. Managers of every version keep such claims.
func (b *planBuilder) recordHostnames() {
	for _, change := range claimHostnames(b.snap, b.presentHostnames()) {
		b.addGroup("a replica keeps its host name", change)
	}
}

func claimHostnames(snap *store.Snapshot, names map[string]string) (changes []store.Change) {
	for _, replica := range slices.Sorted(maps.Keys(names)) {
		id, name := cluster.ClaimHostname(replica), names[replica]
		claim, exists := store.Get[*cluster.Claim](snap, id)
		switch {
		case !exists && name != cluster.DerivedHostname(replica):
			changes = append(changes, store.Create(&cluster.Claim{ID: id, OwnerName: name}))
		case exists && name != claim.OwnerName:
			claim = cluster.ShallowCopy(claim)
			claim.OwnerName = name
			changes = append(changes, store.PutSpec(claim))
		}
	}
	return changes
}
