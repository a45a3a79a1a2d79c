package store

import "shoal.dev/shoal/internal/cluster"

// OwnCertificates returns the admins' certificates by name. Of two with the same name, the one that ends later has it.
func (s *Snapshot) OwnCertificates() cluster.OwnCertificates {
	own := cluster.OwnCertificates{}
	for cert := range List[*cluster.OwnCertificate](s) {
		for _, name := range cert.Names {
			if other := own[name]; other == nil || cert.NotAfter.After(other.NotAfter) {
				own[name] = cert
			}
		}
	}
	return own
}
