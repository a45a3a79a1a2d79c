package cluster

import "time"

const (
	// defaultCertExpiry is Swarm's default.
	defaultCertExpiry = 90 * 24 * time.Hour
	// certLeeway is a safety margin on certificate expiry. It far exceeds the tolerated clock skew.
	certLeeway = 24 * time.Hour
)

// CertsExpiredAt returns the time by which every certificate issued before from has expired, given the swarm's
// current and past settings.
func (s *Swarm) CertsExpiredAt(from time.Time) time.Time {
	return from.Add(max(s.LongestCert, s.Spec.CAConfig.NodeCertExpiry, defaultCertExpiry) + certLeeway)
}

// RecordCertExpiry updates LongestCert for a new certificate expiry. Call it before storing that expiry in s.Spec.
func (s *Swarm) RecordCertExpiry(expiry time.Duration) {
	if old := s.Spec.CAConfig.NodeCertExpiry; expiry != old {
		s.LongestCert = max(s.LongestCert, old, expiry)
	}
}
