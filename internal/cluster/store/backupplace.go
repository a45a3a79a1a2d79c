package store

import "shoal.dev/shoal/internal/cluster"

// BackupAccess returns a place along with the text of its secret.
func (s *Snapshot) BackupAccess(p *cluster.BackupPlace) cluster.BackupAccess {
	access := cluster.BackupAccess{
		BackupPlaceSpec: p.Spec,
		Password:        p.Password,
		Key:             s.SecretText(p.Spec.KeySecret),
		Generation:      p.Generation,
	}
	if sw := s.Swarm(); sw != nil {
		access.SwarmID, access.ReadOnly = sw.ID, sw.IsDrill() || p.Spec.Retired
	}
	return access
}

// KeyRotation returns the unfinished rotation of all keys, or nil. One that came with a backup does not count, because
// its keys are as old as that backup.
func (s *Snapshot) KeyRotation() *cluster.KeyRotation {
	a, ok := Get[*cluster.Authority](s, cluster.SingletonID)
	if !ok || a.KeyRotation == nil || s.Swarm() == nil || a.KeyRotation.Epoch != s.Swarm().Epoch {
		return nil
	}
	return a.KeyRotation
}
