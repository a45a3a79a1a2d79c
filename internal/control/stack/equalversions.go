package stack

import (
	"bytes"
	"reflect"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// keepEqualVersions leaves each submitted service the version of a secret or config that it has, if the submitted
// version has the same content. After a rollback a service has an earlier version, and a deploy of that content makes
// a new one, whose ID alone would replace the tasks.
func (s *submission) keepEqualVersions(snap *store.Snapshot) {
	for i, service := range s.Services {
		old, exists := findInStack(snap, s.stack, service.Spec.Name)
		if exists && len(fileReferences(&service.Spec)) > 0 {
			s.Services[i].Spec = *withEqualVersions(snap, &service.Spec, &old.Spec)
		}
	}
}

// withEqualVersions returns a copy of spec with those versions of other's secrets and configs that equal its own.
func withEqualVersions(snap *store.Snapshot, spec, other *swarm.ServiceSpec) *swarm.ServiceSpec {
	ids := map[fileName]string{}
	for _, ref := range fileReferences(other) {
		ids[fileName{ref.kind, ref.name}] = *ref.id
	}

	spec = cluster.CloneSpec(spec) // another attempt needs the submitted IDs
	for _, ref := range fileReferences(spec) {
		id := ids[fileName{ref.kind, ref.name}]
		if id != *ref.id && readFile(snap, id).equals(readFile(snap, *ref.id)) {
			*ref.id = id
		}
	}
	return spec
}

// equals reports whether a task gets the same file from both versions. Nobody knows that of a driver's secret.
func (f savedFile) equals(other savedFile) bool {
	switch {
	case f.data == nil || !bytes.Equal(f.data, other.data):
		return false
	case f.secret != nil && other.secret != nil:
		return reflect.DeepEqual(f.secret.Templating, other.secret.Templating)
	case f.config != nil && other.config != nil:
		return reflect.DeepEqual(f.config.Templating, other.config.Templating)
	}
	return false
}
