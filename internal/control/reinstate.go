package control

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// ReinstateGeneratedSecrets makes the versions of a stack's generated secrets the current ones that its services use.
// After a restore, the data knows only those values, and no person has them: the next deploy must not replace them, and
// a removal of the stack must keep them.
func ReinstateGeneratedSecrets(tx *store.Tx, stack string) {
	for _, s := range tx.StackServices(stack) {
		for id := range cluster.SecretAndConfigIDs(&s.Spec.TaskTemplate) {
			used, isSecret := store.Get[*cluster.Secret](tx.Snapshot, id)
			if !isSecret || used.VersionOf == "" {
				continue
			}

			_, isGenerated := tx.Variables(stack, false).Secrets[used.VersionOf]
			current, exists := tx.SecretByName(used.VersionOf)
			if isGenerated && exists && !isUsedByAnyService(tx.Snapshot, current.ID) {
				swapVersions(tx, current, used)
			}
		}
	}
}

func isUsedByAnyService(snap *store.Snapshot, file string) bool {
	for s := range store.List[*cluster.Service](snap) {
		for id := range cluster.SecretAndConfigIDs(&s.Spec.TaskTemplate) {
			if id == file {
				return true
			}
		}
	}
	return false
}

// swapVersions gives an earlier version of a secret the name of the current one, and the next number.
func swapVersions(tx *store.Tx, current, earlier *cluster.Secret) {
	name := current.Spec.Name
	prior, next := current.Clone().(*cluster.Secret), earlier.Clone().(*cluster.Secret)
	prior.Versioned, prior.Spec.Name = supersededIdentity(current.Versioned, name, func(name string) bool {
		_, taken := tx.SecretByName(name)
		return taken
	})

	value := secretVersion(tx.Snapshot, earlier).data
	next.Spec.Name, next.Versioned = name, cluster.Versioned{Number: prior.Number + 1}
	next.Lineage = secretVersion(tx.Snapshot, current).nextLineage(tx.Snapshot, cluster.MadeByRotate, value)

	releaseClaim(tx, cluster.ClaimName(cluster.KindSecret, earlier.Spec.Name), earlier.ID)
	tx.Write(store.PutSpec(prior))
	tx.Write(store.PutSpec(next))
	transferName(tx, cluster.KindSecret, name, next.ID, prior.Spec.Name, prior.ID)
}
