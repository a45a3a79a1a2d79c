package control

import (
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/visible"
)

// findVisible looks up a record as Docker does: by ID, then by name, then by unique ID prefix. Records that the person
// in ctx does not see are as if absent.
func findVisible[T cluster.Object](
	ctx context.Context,
	snap *store.Snapshot,
	kind, ref string,
	name func(T) string,
) (T, error) {
	var zero T
	view := visible.To(ctx)
	if o, ok := visible.Get[T](view, snap, ref); ok {
		return o, nil
	}
	if ref == "" {
		return zero, notFound(kind, `""`)
	}

	var named, prefixed []T
	for o := range candidatesForName[T](snap, ref) {
		if name(o) == ref && view.Sees(snap, o) {
			named = append(named, o)
		}
	}
	for o := range store.ListPrefix[T](snap, ref) {
		if view.Sees(snap, o) {
			prefixed = append(prefixed, o)
		}
	}

	for _, found := range [][]T{named, prefixed} {
		switch len(found) {
		case 0:
		case 1:
			return found[0], nil
		default:
			return zero, invalidArgument("%s %s is ambiguous (%d matches found)", kind, ref, len(found))
		}
	}

	return zero, notFound(kind, ref)
}

// readVisible is [findVisible] in a fresh snapshot, which it returns too.
func readVisible[T cluster.Object](
	ctx context.Context,
	c *Control,
	kind, ref string,
	name func(T) string,
) (snap *store.Snapshot, found T, err error) {
	_, snap, err = c.ReadSnapshot(ctx)
	if err != nil {
		return nil, found, err
	}

	found, err = findVisible(ctx, snap, kind, ref, name)
	return snap, found, err
}

// candidatesForName returns the records that may have the name.
func candidatesForName[T cluster.Object](snap *store.Snapshot, name string) iter.Seq[T] {
	if named, ok := store.ListByName[T](snap, name); ok {
		return named
	}

	var zero T
	if zero.Kind() != cluster.KindTask {
		return store.List[T](snap)
	}

	return func(yield func(T) bool) {
		id := name[strings.LastIndexByte(name, '.')+1:] // see taskName
		if task, ok := store.Get[T](snap, id); ok {
			yield(task)
		}
	}
}

// findRecord is [findVisible] among all records, for those that belong to no stack.
func findRecord[T cluster.Object](snap *store.Snapshot, kind, ref string, name func(T) string) (T, error) {
	return findVisible(context.Background(), snap, kind, ref, name)
}

// findTarget is [findVisible] for a record that the person in ctx is about to change, and refuses one that they only
// see. The transaction's own check would come too late: a request that changes nothing writes nothing, and its success
// would confirm a guess at a hidden value.
func findTarget[T cluster.Object](
	ctx context.Context,
	snap *store.Snapshot,
	kind, ref string,
	name func(T) string,
) (T, error) {
	o, err := findVisible(ctx, snap, kind, ref, name)
	if who, ok := roles.PersonFrom(ctx); ok && err == nil {
		err = who.Check(roles.Deploy, visible.StackOf(snap, o))
	}
	return o, err
}

// hasHad reports whether the spec or the previous spec of s, which may be nil, has the network, secret or config.
func hasHad(s *cluster.Service, id string) bool {
	has := func(spec *swarm.ServiceSpec) bool {
		return spec != nil && (cluster.UsesNetwork(&spec.TaskTemplate, id) ||
			slices.Contains(slices.Collect(cluster.SecretAndConfigIDs(&spec.TaskTemplate)), id))
	}
	return s != nil && (has(&s.Spec) || has(s.PreviousSpec))
}

// checkCreation refuses a new record that the person in ctx may not create. It must precede the checks for conflicts,
// which would tell what other stacks have.
func checkCreation(ctx context.Context, snap *store.Snapshot, o cluster.Object) error {
	if who, ok := roles.PersonFrom(ctx); ok {
		return who.CheckChange(snap, store.Event{Kind: o.Kind(), ID: o.Key(), New: o})
	}
	return nil
}

// withNameOnly returns a service with the name and the stack of s, for [checkCreation]. The rest of s can be judged
// only once its references are resolved.
func withNameOnly(s *cluster.Service) *cluster.Service {
	name, stack := s.Subject()
	bare := &cluster.Service{}
	bare.Spec.Name, bare.Spec.Labels = name, map[string]string{cluster.LabelStack: stack}
	return bare
}
