package store

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// FindSecretUser returns which of the swarm's settings reads the secret with this name, and how to end that, or "".
// Services do not count, and neither does the edge, whose secrets belong to no stack.
func (s *Snapshot) FindSecretUser(name string) string {
	if c := s.Console(); c != nil && (c.Spec.CertSecret == name || c.Spec.OIDC.Secret == name) {
		return "the console: see 'shoal console serve'"
	}
	for zone := range List[*cluster.DNSZone](s) {
		if zone.Spec.Secret == name {
			return "the DNS zone " + zone.ID
		}
	}
	for p := range List[*cluster.BackupPlace](s) {
		if p.Spec.KeySecret == name {
			return "backup repository " + p.Spec.Name + ": remove the repository first, or run 'shoal secret rotate'"
		}
	}
	for f := range List[*cluster.Follow](s) {
		if slices.Contains(f.Spec.Secrets(), name) {
			return "a Git deployment: see 'shoal stack unfollow " + f.ID + "'"
		}
	}
	for r := range List[*cluster.Receiver](s) {
		if r.Spec.SecretName() == name {
			return "alert receiver " + r.Spec.Name + ": remove that first, or run 'shoal secret rotate'"
		}
	}
	return ""
}
