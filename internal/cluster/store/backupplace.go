package store

import "shoal.dev/shoal/internal/cluster"

// BackupAccess returns a place along with the text of its secret.
func (s *Snapshot) BackupAccess(p *cluster.BackupPlace) cluster.BackupAccess {
	return cluster.BackupAccess{BackupPlaceSpec: p.Spec, Password: p.Password, Key: s.SecretText(p.Spec.KeySecret)}
}
