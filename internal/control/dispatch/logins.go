package dispatch

import (
	"cmp"
	"hash/maphash"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
)

var loginsSeed = maphash.MakeSeed()

// imageWithLogins returns one of a service's images, with the logins that a node needs for it.
func imageWithLogins(snap *store.Snapshot, serviceID, ref string) protocol.Image {
	return protocol.Image{Ref: ref, Service: serviceID}.WithLogins(snap.EncodedLogins(serviceID, ref))
}

// hasLogins reports whether the task's service has logins of its own, or the swarm has one for the task.
func hasLogins(snap *store.Snapshot, t *cluster.Task) bool {
	if _, ok := store.Get[*cluster.Credentials](snap, t.ServiceID); ok {
		return true
	}

	return snap.Count(cluster.KindRegistryLogin) > 0 &&
		imageWithLogins(snap, t.ServiceID, t.Spec.ContainerSpec.Image).SwarmAuth != ""
}

// loginsPayload returns the file with the logins for some tasks of a service, and a hash of it as its version. It
// reports false if serviceID is not the service of those tasks.
func loginsPayload(
	snap *store.Snapshot,
	serviceID string,
	taskIDs map[string]struct{},
) (f protocol.File, version uint64, ok bool) {
	var images []protocol.Image
	for id := range taskIDs {
		t, ok := store.Get[*cluster.Task](snap, id)
		if !ok || t.ServiceID != serviceID {
			continue
		}

		ref := t.Spec.ContainerSpec.Image
		if !slices.ContainsFunc(images, func(i protocol.Image) bool { return i.Ref == ref }) {
			images = append(images, imageWithLogins(snap, serviceID, ref))
		}
	}
	if len(images) == 0 {
		return f, 0, false
	}

	f, err := protocol.CredentialsFile(serviceID, images)
	return f, maphash.Bytes(loginsSeed, f.Data), err == nil
}

// servicesWithOtherLogins returns the IDs of the services whose logins an event may have changed.
func servicesWithOtherLogins(snap *store.Snapshot, e store.Event) (ids []string) {
	switch e.Kind {
	case cluster.KindCredentials:
		return []string{e.ID}
	case cluster.KindService:
		old, existed := e.Old.(*cluster.Service)
		s, exists := e.New.(*cluster.Service)
		if existed && exists && old.Spec.Labels[cluster.LabelStack] != s.Spec.Labels[cluster.LabelStack] {
			return []string{e.ID}
		}
	case cluster.KindRegistryLogin:
		login := cmp.Or(e.New, e.Old).(*cluster.RegistryLogin)
		for s := range store.List[*cluster.Service](snap) {
			if login.Spec.CoversStack(snap.ParentOr(s.Spec.Labels[cluster.LabelStack])) {
				ids = append(ids, s.ID)
			}
		}
	}

	return ids
}
