package routes

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// FindSecretUse returns what the edge uses a secret for and how to end that, or "". Whoever has such a secret can pass
// for the sites of all stacks.
func FindSecretUse(snap *store.Snapshot, secret *cluster.Secret) string {
	name := secret.BaseName(secret.Spec.Name) // a renewal may keep the key, so older versions count
	if _, ok := store.Get[*cluster.OwnCertificate](snap, name); ok {
		return "the edge, as a certificate: run 'shoal edge cert rm " + name + "' first"
	}
	if e := snap.Edge(); e != nil && e.Spec.EABSecret == name {
		return `the edge, for its external account: run 'shoal edge enable --eab-kid "" --eab-secret ""' first`
	}

	for zone := range store.List[*cluster.DNSZone](snap) {
		if zone.Spec.Provider == cluster.ProviderCloudflare && zone.Spec.Secret == name {
			return "the DNS zone " + zone.ID
		}
	}
	return ""
}
