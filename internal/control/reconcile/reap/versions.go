package reap

import (
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

// versionPrefix, followed by an ID, is the key of a superseded version of a secret or config.
const versionPrefix = "version/"

// affectedVersionKeys returns the keys of the superseded versions that an event may have left unused.
func affectedVersionKeys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	var keys []reconcile.Key
	var service string // the ID of the one that the event is about, if any
	add := func(id string) {
		o, _, ok := getSuperseded(snap, id)
		if !ok {
			return
		}

		// A plan searches the whole swarm. While the service refers to the version, it would change nothing.
		s, exists := store.Get[*cluster.Service](snap, service)
		if !exists || !referencedFiles(s)[id] || !versioned(o).UnusedAt.IsZero() {
			keys = append(keys, reconcile.Key(versionPrefix+id))
		}
	}

	switch old := e.Old.(type) {
	case *cluster.Service:
		service = old.ID
		for id := range referencedFiles(old) {
			add(id)
		}
	case *cluster.Task:
		service = old.ServiceID
		if t, _ := e.New.(*cluster.Task); t == nil || !old.Ended() && t.Ended() {
			for id := range cluster.SecretAndConfigIDs(&old.Spec) {
				add(id)
			}
		}
	case *cluster.Config:
		for id := range old.KeptIDs() {
			add(id)
		}

		add(e.ID)
	case *cluster.Stack:
		for spec := range old.SpecsInUse() {
			for id := range cluster.SecretAndConfigIDs(&spec.TaskTemplate) {
				add(id)
			}
		}
	case *cluster.Secret:
		add(e.ID)
		if len(old.Lineage.Retired) > 0 { // see wasKeptByRemoval
			for s := range store.List[*cluster.Secret](snap) {
				if s.VersionOf == old.Spec.Name {
					add(s.ID)
				}
			}
		}
	}

	return keys
}

// getSuperseded returns a secret or config and its name. ok is true only if it is a superseded version.
func getSuperseded(snap *store.Snapshot, id string) (o cluster.Object, name string, ok bool) {
	if s, found := store.Get[*cluster.Secret](snap, id); found {
		return s, s.Spec.Name, s.VersionOf != ""
	}
	if c, found := store.Get[*cluster.Config](snap, id); found {
		return c, c.Spec.Name, c.VersionOf != ""
	}
	return nil, "", false
}

// referencedFiles returns the IDs of the secrets and configs in a service's current and previous spec.
func referencedFiles(s *cluster.Service) map[string]bool {
	ids := map[string]bool{}
	for id := range cluster.SecretAndConfigIDs(&s.Spec.TaskTemplate) {
		ids[id] = true
	}

	if s.PreviousSpec != nil {
		for id := range cluster.SecretAndConfigIDs(&s.PreviousSpec.TaskTemplate) {
			ids[id] = true
		}
	}

	return ids
}

// unusedRetention is how long an unused version is kept. `stack rm` lists objects before it removes them, and fails
// if one has disappeared in between.
const unusedRetention = time.Minute

// planVersion keeps the UnusedAt of a superseded secret or config up to date, and deletes it after [unusedRetention].
// Deleting its name claim as well conflicts with any request that concurrently starts using it.
func planVersion(snap *store.Snapshot, id string, env reconcile.Env) reconcile.Plan {
	o, name, ok := getSuperseded(snap, id)
	if !ok {
		return reconcile.Plan{}
	}

	unusedAt := versioned(o).UnusedAt
	isNeeded := isKept(o) || wasKeptByRemoval(snap, id) || isReferenced(snap, id)
	markIsCurrent := isNeeded == unusedAt.IsZero() // UnusedAt should be zero exactly while it is in use
	if markIsCurrent {
		if unusedAt.IsZero() || env.Now.Before(deletionTime(unusedAt, env)) {
			return reconcile.Plan{ReplanAt: deletionTime(unusedAt, env)}
		}

		return reconcile.Plan{Groups: []store.Group{{
			Why:     "nothing uses the older version " + name,
			Changes: deleteChanges(snap, o, name),
		}}}
	}

	o = o.Clone()
	v := versioned(o)
	why := "the older version " + name + " is used again"
	if v.UnusedAt.IsZero() {
		v.UnusedAt = env.Now
		why = "nothing uses the older version " + name + " any more"
	} else {
		v.UnusedAt = time.Time{}
	}

	return reconcile.Plan{
		Groups:   []store.Group{{Why: why, Changes: []store.Change{store.PutSpec(o)}}},
		ReplanAt: deletionTime(v.UnusedAt, env),
	}
}

// deletionTime returns when to delete a version that became unused at the given time, or zero if that is zero.
func deletionTime(unusedAt time.Time, env reconcile.Env) time.Time {
	if unusedAt.IsZero() {
		return unusedAt
	}
	return env.DeletionTime(unusedAt.Add(unusedRetention))
}

func versioned(o cluster.Object) *cluster.Versioned {
	if s, ok := o.(*cluster.Secret); ok {
		return &s.Versioned
	}
	return &o.(*cluster.Config).Versioned
}

func deleteChanges(snap *store.Snapshot, o cluster.Object, name string) []store.Change {
	changes := []store.Change{store.Delete(o)}
	if cl, ok := store.Get[*cluster.Claim](snap, cluster.ClaimName(o.Kind(), name)); ok && cl.Owner == o.Key() {
		changes = append(changes, store.Delete(cl))
	}
	if data, ok := store.Get[*cluster.SecretData](snap, o.Key()); ok {
		changes = append(changes, store.Delete(data))
	}
	return changes
}

// isReferenced reports whether a secret or config is used by a service's current or previous spec or by a live task,
// or is pinned by a config, a rollout or a restore point.
func isReferenced(snap *store.Snapshot, id string) bool {
	for s := range store.List[*cluster.Service](snap) {
		if referencedFiles(s)[id] {
			return true
		}
	}

	for c := range store.List[*cluster.Config](snap) {
		for kept := range c.KeptIDs() {
			if kept == id {
				return true
			}
		}
	}

	for stack := range store.List[*cluster.Stack](snap) {
		for spec := range stack.SpecsInUse() {
			if slices.Contains(slices.Collect(cluster.SecretAndConfigIDs(&spec.TaskTemplate)), id) {
				return true
			}
		}
	}

	for t := range store.List[*cluster.Task](snap) {
		if t.Ended() {
			continue
		}

		for file := range cluster.SecretAndConfigIDs(&t.Spec) {
			if file == id {
				return true
			}
		}
	}

	return false
}

// wasKeptByRemoval reports whether a superseded version of a rotated secret has outlasted its stack's services. The
// data that they have left may need it, and the revision that pinned it is gone. It stays until the secret is removed,
// or gets another value in a new stack of that name. The removals of 0.7.0 have left no [cluster.LabelKept].
func wasKeptByRemoval(snap *store.Snapshot, id string) bool {
	version, isSecret := store.Get[*cluster.Secret](snap, id)
	if !isSecret {
		return false
	}

	stack := version.Spec.Labels[cluster.LabelStack]
	latest, exists := snap.SecretByName(version.VersionOf)
	if stack == "" || !exists || latest.Spec.Labels[cluster.LabelStack] != stack || len(latest.Lineage.Retired) == 0 {
		return false
	}

	predatesLatest := func(s *cluster.Service) bool { return s.CreatedAt.Before(latest.CreatedAt) }
	return !slices.ContainsFunc(snap.StackServices(stack), predatesLatest)
}

// allVersionKeys returns the keys of all superseded versions.
func allVersionKeys(snap *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	for s := range store.List[*cluster.Secret](snap) {
		if s.VersionOf != "" {
			keys = append(keys, reconcile.Key(versionPrefix+s.ID))
		}
	}

	for c := range store.List[*cluster.Config](snap) {
		if c.VersionOf != "" {
			keys = append(keys, reconcile.Key(versionPrefix+c.ID))
		}
	}

	return keys
}
