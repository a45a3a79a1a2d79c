package reap

import (
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/reconcile"
	"shoal.dev/shoal/internal/store"
)

// versionPrefix begins the keys of older versions of secrets and configs; their IDs follow.
const versionPrefix = "version/"

// affectedVersionKeys are the keys of the older versions that an event may have left without use.
func affectedVersionKeys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	var keys []reconcile.Key
	add := func(id string) {
		if _, _, ok := getSuperseded(snap, id); ok {
			keys = append(keys, reconcile.Key(versionPrefix+id))
		}
	}

	switch old := e.Old.(type) {
	case *cluster.Service:
		for id := range referencedFiles(old) {
			add(id)
		}
	case *cluster.Task:
		if t, _ := e.New.(*cluster.Task); t == nil || !old.Ended() && t.Ended() {
			for id := range cluster.FileIDs(&old.Spec) {
				add(id)
			}
		}
	case *cluster.Config:
		for id := range old.Kept() {
			add(id)
		}

		add(e.ID)
	case *cluster.Secret:
		add(e.ID)
	}

	return keys
}

// getSuperseded is the secret or config of the ID and its name, if it is an older version.
func getSuperseded(snap *store.Snapshot, id string) (o cluster.Object, name string, ok bool) {
	if s, found := store.Get[*cluster.Secret](snap, id); found {
		return s, s.Spec.Name, s.VersionOf != ""
	}
	if c, found := store.Get[*cluster.Config](snap, id); found {
		return c, c.Spec.Name, c.VersionOf != ""
	}
	return nil, "", false
}

// referencedFiles are the secrets and configs of a service, with those that it would have after a rollback.
func referencedFiles(s *cluster.Service) map[string]bool {
	ids := map[string]bool{}
	for id := range cluster.FileIDs(&s.Spec.TaskTemplate) {
		ids[id] = true
	}

	if s.PreviousSpec != nil {
		for id := range cluster.FileIDs(&s.PreviousSpec.TaskTemplate) {
			ids[id] = true
		}
	}

	return ids
}

// unusedRetention is how long an older version is kept that nothing uses any more: `stack rm` lists what it removes and takes
// what has gone meanwhile for a failure.
const unusedRetention = time.Minute

// planVersion deletes an older version of a secret or a config that nothing has used for [unusedRetention]. Its name goes along: who
// refers to it at the same time writes the name's claim.
func planVersion(snap *store.Snapshot, id string, env reconcile.Env) reconcile.Plan {
	o, name, ok := getSuperseded(snap, id)
	if !ok {
		return reconcile.Plan{}
	}

	unusedAt := versioned(o).UnusedAt
	markIsCurrent := isReferenced(snap, id) == unusedAt.IsZero()
	if markIsCurrent {
		if unusedAt.IsZero() || env.Now.Before(unusedAt.Add(unusedRetention)) {
			return reconcile.Plan{Again: deletionTime(unusedAt)}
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
		Groups: []store.Group{{Why: why, Changes: []store.Change{store.PutSpec(o)}}},
		Again:  deletionTime(v.UnusedAt),
	}
}

// deletionTime is when to look again at what has not been used since then; the zero time is not.
func deletionTime(unusedAt time.Time) time.Time {
	if unusedAt.IsZero() {
		return unusedAt
	}
	return unusedAt.Add(unusedRetention)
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

// isReferenced says whether a service uses the secret or config, could roll back to it or has a task with it, or a config keeps
// it.
func isReferenced(snap *store.Snapshot, id string) bool {
	for s := range store.List[*cluster.Service](snap) {
		if referencedFiles(s)[id] {
			return true
		}
	}

	for c := range store.List[*cluster.Config](snap) {
		for kept := range c.Kept() {
			if kept == id {
				return true
			}
		}
	}

	for t := range store.List[*cluster.Task](snap) {
		if t.Ended() {
			continue
		}

		for file := range cluster.FileIDs(&t.Spec) {
			if file == id {
				return true
			}
		}
	}

	return false
}

// allVersionKeys are the keys of all of them.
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

// parseVersionKey is the ID that a key names; ok is false for other keys.
func parseVersionKey(k reconcile.Key) (id string, ok bool) {
	return strings.CutPrefix(string(k), versionPrefix)
}
