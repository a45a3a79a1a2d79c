package dryrun

import "shoal.dev/shoal/internal/cluster"

// summarizeMaintenance has a digest in place of the page.
func summarizeMaintenance(m *cluster.Maintenance) (string, any) {
	spec := m.Spec
	if spec.Page != "" {
		spec.Page = cluster.ShortDigest("sha256:" + cluster.HashToken(spec.Page))
	}

	return m.ID, struct {
		Enabled bool
		cluster.MaintenanceSpec
	}{m.IsOn, spec}
}
