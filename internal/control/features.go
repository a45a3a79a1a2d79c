package control

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// requireTemplateLevel must precede the write of a service. It keeps new settings of its tasks from the managers that
// do not know them.
func requireTemplateLevel(tx *store.Tx, s *cluster.Service) error {
	feature := cluster.FindLevel4Feature(&s.Spec.TaskTemplate)
	if feature == "" {
		return nil
	}
	return tx.RequireLevel(cluster.Level4, feature)
}
