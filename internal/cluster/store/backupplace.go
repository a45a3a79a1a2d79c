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
		access.SwarmID, access.ReadOnly = sw.ID, sw.IsDrill()
	}
	return access
}
