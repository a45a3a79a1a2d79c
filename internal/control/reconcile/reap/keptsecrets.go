package reap

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/volume/homes"
)

const (
	// keptSecretsKey is the key of all secrets with [cluster.LabelKept].
	keptSecretsKey reconcile.Key = "kept-secrets/"
	// maxKeptSecrets limits them for one stack. Secrets with a hash in their names would pile up without end.
	maxKeptSecrets = 1000
)

func isKept(o cluster.Object) bool {
	s, _ := o.(*cluster.Secret)
	return s != nil && s.Spec.Labels[cluster.LabelKept] != ""
}

func isKeptID(snap *store.Snapshot, id string) bool {
	s, _ := store.Get[*cluster.Secret](snap, id)
	return isKept(s)
}

// keptSecretKeys returns the key that may have work after an event.
func keptSecretKeys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	isAffected := false
	switch e.Kind {
	case cluster.KindSecret:
		isAffected = isKept(e.New) || e.New == nil
	case cluster.KindVolume:
		old, _ := e.Old.(*cluster.Volume)
		v, _ := e.New.(*cluster.Volume)
		isAffected = old != nil && homes.HoldsData(old) &&
			(v == nil || !homes.HoldsData(v) || !slices.Equal(old.Owners, v.Owners))
	case cluster.KindService:
		if s, _ := e.New.(*cluster.Service); s != nil {
			for id := range cluster.SecretAndConfigIDs(&s.Spec.TaskTemplate) {
				isAffected = isAffected || isKeptID(snap, id)
			}
		}
	}

	if !isAffected {
		return nil
	}
	return []reconcile.Key{keptSecretsKey}
}

// planKeptSecrets deletes the secrets that the removal of a stack has kept, once its last volume is gone. One that is
// used again loses its label instead.
func planKeptSecrets(snap *store.Snapshot, env reconcile.Env) (plan reconcile.Plan) {
	kept := slices.DeleteFunc(slices.Collect(store.List[*cluster.Secret](snap)), func(s *cluster.Secret) bool {
		return !isKept(s)
	})
	if len(kept) == 0 {
		return plan
	}
	slices.SortStableFunc(kept, func(a, b *cluster.Secret) int { return b.CreatedAt.Compare(a.CreatedAt) })

	inServices := map[string]bool{}
	for s := range store.List[*cluster.Service](snap) {
		for id := range cluster.SecretAndConfigIDs(&s.Spec.TaskTemplate) {
			inServices[id] = true
		}
	}

	counts, hasVolumes := map[string]int{}, map[string]bool{} // by stack
	for _, s := range kept {
		name, stack := s.Spec.Name, s.Spec.Labels[cluster.LabelStack]
		if counts[stack]++; counts[stack] == 1 {
			hasVolumes[stack] = homes.StackHoldsData(snap, stack)
		}

		_, hasLatest := snap.SecretByName(s.BaseName(name))
		hasData := hasVolumes[stack] || s.Spec.Labels[cluster.LabelKept] == cluster.KeptForOtherData
		isNeeded := hasData && hasLatest && counts[stack] <= maxKeptSecrets
		isUsedAgain := s.VersionOf == "" && (inServices[s.ID] || snap.FindSecretUser(name) != "")

		switch {
		case isNeeded && !isUsedAgain:
		case isUsedAgain || s.VersionOf != "": // planVersion then deletes an earlier version
			s = s.Clone().(*cluster.Secret)
			delete(s.Spec.Labels, cluster.LabelKept)
			why := "secret " + name + " is no longer kept"
			plan.Groups = append(plan.Groups, store.Group{Why: why, Changes: []store.Change{store.PutSpec(s)}})
		case isReferenced(snap, s.ID): // by a task that is stopping, or a rollout that has yet to reach its service
			plan.ReplanAt = env.Now.Add(unusedRetention)
		default:
			group := store.Group{Why: "no data needs secret " + name, Changes: deleteChanges(snap, s, name)}
			plan.Groups = append(plan.Groups, group)
		}
	}
	return plan
}
