package control

import (
	"cmp"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/edge/acme"
)

// The edge's secrets are those of its own certificates, of its external account, and of its zones at Cloudflare.
// No version of one may be within an operator's reach: in a stack, shared, or in a service, whose code may be theirs.

// findEdgeUse returns what the edge uses a secret for and how to end that, or "". Whoever has such a secret can pass
// for the sites of all stacks.
func findEdgeUse(snap *store.Snapshot, secret *cluster.Secret) string {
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

// checkEdgeSecret returns an error unless the secret can become one of the edge's.
func checkEdgeSecret(snap *store.Snapshot, name string) error {
	switch s, ok := snap.SecretByName(name); {
	case !ok: // the value may be the key itself, so it is not quoted
		return invalidArgument("no secret has that name: store the file with 'shoal secret create NAME FILE' first")
	case s.VersionOf != "":
		return invalidArgument("secret %s is an old version, which will be deleted: use %s", name, s.VersionOf)
	case s.Spec.Driver != nil:
		return invalidArgument("secret %s comes from a driver: use one that the swarm stores", name)
	}

	versions := map[string]bool{}
	for s := range store.List[*cluster.Secret](snap) {
		if s.BaseName(s.Spec.Name) != name {
			continue
		}

		versions[s.ID] = true
		if isOpenToOperators(s.Spec.Labels) {
			return invalidArgument("secret %s belongs to a stack or is shared, so operators can read it: "+
				"create another, without the labels %s and %s", s.Spec.Name, cluster.LabelStack, roles.LabelShared)
		}
	}

	for s := range store.List[*cluster.Service](snap) {
		for _, t := range s.Templates() {
			for id := range cluster.SecretAndConfigIDs(t) {
				if versions[id] {
					return invalidArgument("service %s can read secret %s: create another for the edge", s.Spec.Name,
						name)
				}
			}
		}
	}
	return nil
}

// checkNotEdgeSecret keeps a secret of the edge from a service.
func checkNotEdgeSecret(snap *store.Snapshot, s *cluster.Secret) error {
	if findEdgeUse(snap, s) != "" {
		return invalidArgument("secret %s is the edge's, and no service may read it: create another", s.Spec.Name)
	}
	return nil
}

func isOpenToOperators(labels map[string]string) bool {
	return labels[cluster.LabelStack] != "" || roles.IsShared(labels)
}

// checkEdgeSecretLabels refuses labels that would open a version of one of the edge's secrets.
func checkEdgeSecretLabels(snap *store.Snapshot, s *cluster.Secret) error {
	if use := findEdgeUse(snap, s); use != "" && isOpenToOperators(s.Spec.Labels) {
		return invalidArgument("these labels would let operators read secret '%s', which is in use by %s",
			s.Spec.Name, use)
	}
	return nil
}

func checkEdgeSecretUnused(snap *store.Snapshot, s *cluster.Secret) error {
	if use := findEdgeUse(snap, s); use != "" && s.VersionOf == "" {
		return invalidArgument("secret '%s' is in use by %s", s.Spec.Name, use)
	}
	return nil
}

// adoptEdgeSecretVersion passes a secret's new version on to the edge, or refuses one that the edge could not use.
func adoptEdgeSecretVersion(tx *store.Tx, name string) error {
	if e := tx.Edge(); e != nil && e.Spec.EABSecret == name {
		if err := checkExternalAccount(tx.Snapshot, name); err != nil {
			return err
		}
	}
	if _, ok := store.Get[*cluster.OwnCertificate](tx.Snapshot, name); ok {
		return putOwnCertificate(tx, name, time.Now())
	}
	return nil
}

func checkExternalAccount(snap *store.Snapshot, secret string) error {
	if err := checkEdgeSecret(snap, secret); err != nil {
		return invalidArgument("--eab-secret: %s", err)
	}
	if _, err := acme.ReadMACKey(snap, secret); err != nil {
		return invalidArgument("%s", err)
	}
	return nil
}

// checkEdgeAccess checks the settings for the authority's external account, and for who may connect.
func checkEdgeAccess(tx *store.Tx, spec *cluster.EdgeSpec) error {
	stored, _ := store.Get[*cluster.Edge](tx.Snapshot, cluster.SingletonID)
	if err := cluster.SettleSources(&spec.From, cmp.Or(stored, &cluster.Edge{}).Spec.From); err != nil {
		return err
	}

	if spec.EABSecret != "" {
		return checkExternalAccount(tx.Snapshot, spec.EABSecret)
	}
	return nil
}
