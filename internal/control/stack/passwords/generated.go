package passwords

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// Deploy is a deploy that generates secrets.
type Deploy struct {
	// Specs holds its services by name, and Generated names the secrets that get their first value.
	Specs     map[string]swarm.ServiceSpec
	Generated []string
	// Adopted names the volumes with data that the swarm begins to track with the deploy.
	Adopted []string
	// HostHasVolume reports whether the manager's own host has a volume, as it does after it has left a swarm.
	HostHasVolume func(name string) bool
}

// Lockout is a secret that is generated for a service whose volume may have data from another password.
type Lockout struct {
	Service, Secret, Volume string
	// IsCertain means that a user has restored or adopted the volume, so that it has data, and has not used it since.
	IsCertain bool
}

// FindLockouts returns a [Lockout] for each service of the deploy that has one. snap is the state before the deploy.
func FindLockouts(snap *store.Snapshot, d Deploy) (found []Lockout) {
	for _, service := range slices.Sorted(maps.Keys(d.Specs)) {
		spec := d.Specs[service]
		gets := readPasswords(snap, &spec)
		i := slices.IndexFunc(d.Generated, func(name string) bool {
			_, isUsed := gets[password{name, true}]
			return isUsed
		})
		if i < 0 {
			continue
		}

		if volume, isCertain := d.findEarlierData(snap, spec); volume != "" {
			found = append(found, Lockout{service, d.Generated[i], volume, isCertain})
		}
	}
	return found
}

// findEarlierData returns a volume of a spec whose data loses the passwords that it has run with, or "".
func (d Deploy) findEarlierData(snap *store.Snapshot, spec swarm.ServiceSpec) (volume string, isCertain bool) {
	for name, m := range homes.Mounts(homes.NextTask(&cluster.Service{Service: swarm.Service{Spec: spec}}, 1)) {
		if m.ReadOnly || cluster.IsAnchor(name) || d.keepsPasswordsOf(snap, name) {
			continue
		}

		if slices.Contains(d.Adopted, name) {
			return name, true
		}

		for v := range snap.VolumesByName(name) {
			switch {
			case !homes.HoldsData(v):
			case len(v.Owners) == 0:
				return name, true
			default:
				volume = name
			}
		}
		if volume == "" && d.HostHasVolume(name) {
			volume = name
		}
	}
	return volume, false
}

// keepsPasswordsOf reports whether services write to the named volume today, and keep all their passwords. A further
// secret, such as a session key, then replaces none.
func (d Deploy) keepsPasswordsOf(snap *store.Snapshot, volume string) bool {
	hasWriter := false
	for s := range store.List[*cluster.Service](snap) {
		if !writesToName(s, volume, 1) {
			continue
		}
		hasWriter = true

		next, isDeployed := d.Specs[s.Spec.Name]
		gets := readPasswords(snap, &next)
		for p := range readPasswords(snap, &s.Spec) {
			if _, isKept := gets[p]; isDeployed && !isKept {
				return false
			}
		}
	}
	return hasWriter
}
