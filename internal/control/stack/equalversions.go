package stack

import (
	"bytes"
	"reflect"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/history"
)

// keepEqualVersions leaves each submitted service the version of a secret or config that it has, if the submitted
// version has the same content. After a rollback a service has an earlier version, and a deploy of that content makes
// a new one, whose ID alone would replace the tasks.
func (s *submission) keepEqualVersions(snap *store.Snapshot) {
	for i, service := range s.Services {
		old, exists := snap.StackService(s.stack, service.Spec.Name)
		if exists && len(history.FileReferences(&service.Spec)) > 0 {
			s.Services[i].Spec = *withEqualVersions(snap, &service.Spec, &old.Spec)
		}
	}
}

// withEqualVersions returns a copy of spec with those versions of other's secrets and configs that equal its own.
func withEqualVersions(snap *store.Snapshot, spec, other *swarm.ServiceSpec) *swarm.ServiceSpec {
	ids := map[fileName]string{}
	for _, ref := range history.FileReferences(other) {
		ids[fileName{ref.Kind, ref.Name}] = *ref.Id
	}

	spec = cluster.CloneSpec(spec) // another attempt needs the submitted IDs
	for _, ref := range history.FileReferences(spec) {
		id := ids[fileName{ref.Kind, ref.Name}]
		if id != *ref.Id && readFile(snap, id).equals(readFile(snap, *ref.Id)) {
			*ref.Id = id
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
