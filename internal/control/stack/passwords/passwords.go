// Package passwords owns one rule: a database keeps the password that it has run with, whatever its service is given
// later. It does no I/O.
//
// Shoal cannot tell a database from another program. So a password is any secret, and any variable for which [IsName]
// holds, of a service that writes to a volume. There are three ways to part data from its password:
//
//   - The password changes. Package destructive finds that in a deploy, and [ListVolumesOf] in a rotation.
//   - Earlier data comes back. [ListEarlier] says which data is too old, for every restore of less than a whole stack.
//   - A password is generated for data that exists already. [FindLockouts] finds that.
package passwords

import (
	"cmp"
	"crypto/sha256"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// passwordName matches the names of variables that hold a password or a key to data, such as POSTGRES_PASSWORD,
// RABBITMQ_DEFAULT_PASS, NEO4J_AUTH and N8N_ENCRYPTION_KEY. It leaves out API keys and tokens, which no volume keeps.
var passwordName = regexp.MustCompile(
	`(?i)(passw(or)?d|passphrase|(^|[^a-z])(pass|pw)|[^a-z](pwd|auth)|(encryption|master|secret|app)_?key(_base)?)$`)

// IsName reports whether a variable of that name holds a password or a key to data.
func IsName(variable string) bool { return passwordName.MatchString(variable) }

// password identifies a secret or an environment variable of a service.
type password struct {
	name     string
	isSecret bool
}

func (p password) String() string {
	if p.isSecret {
		return "secret " + p.name
	}
	return p.name
}

// digest stands for a password's value. The zero digest is a value that the cluster state no longer has.
type digest [sha256.Size]byte

func digestOf(value []byte) digest { return sha256.Sum256(value) }

// readPasswords returns the passwords that a spec gives its tasks. spec may be nil.
func readPasswords(snap *store.Snapshot, spec *swarm.ServiceSpec) map[password]digest {
	values := map[password]digest{}
	if spec == nil || spec.TaskTemplate.ContainerSpec == nil {
		return values
	}

	for _, ref := range spec.TaskTemplate.ContainerSpec.Secrets {
		values[password{ref.SecretName, true}] = readSecret(snap, ref.SecretID)
	}
	for _, variable := range spec.TaskTemplate.ContainerSpec.Env {
		if name, value, _ := strings.Cut(variable, "="); IsName(name) && value != "" {
			values[password{name, false}] = digestOf([]byte(value))
		}
	}
	return values
}

func readSecret(snap *store.Snapshot, id string) digest {
	if secret, ok := store.Get[*cluster.SecretData](snap, id); ok {
		return digestOf(secret.Data)
	}
	return digest{}
}

// writesTo reports whether a service writes to the volume.
func writesTo(s *cluster.Service, v *cluster.Volume) bool {
	if cluster.IsAnchor(v.Name) || !homes.MountsVolume(s, v) {
		return false
	}

	writesInSlot := func(u cluster.VolumeUser) bool { return writesToName(s, v.Name, u.Slot) }
	return writesToName(s, v.Name, 1) || slices.ContainsFunc(v.Users, writesInSlot)
}

// writesToName reports whether a replica of a service writes to a volume of that name, which may depend on the slot.
func writesToName(s *cluster.Service, volume string, slot int) bool {
	for name, m := range homes.Mounts(homes.NextTask(s, slot)) {
		if name == volume && !m.ReadOnly {
			return true
		}
	}
	return false
}

// ListVolumesOf returns the volumes whose data may keep the passwords of the services with these IDs, sorted by name.
func ListVolumesOf(snap *store.Snapshot, serviceIDs []string) (volumes []*cluster.Volume) {
	for v := range store.List[*cluster.Volume](snap) {
		writesToIt := func(id string) bool {
			s, exists := store.Get[*cluster.Service](snap, id)
			return exists && writesTo(s, v)
		}
		if homes.HoldsData(v) && slices.ContainsFunc(serviceIDs, writesToIt) {
			volumes = append(volumes, v)
		}
	}

	slices.SortStableFunc(volumes, func(a, b *cluster.Volume) int { return cmp.Compare(a.Name, b.Name) })
	return volumes
}
