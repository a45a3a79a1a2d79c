package shoalapi

import "shoal.dev/shoal/internal/cluster"

// The edge's own certificates, by the names of their secrets.
const (
	// PathEdgeCertificates lists them as [EdgeCertificate].
	PathEdgeCertificates = Prefix + "/edge/certificates"
	// PathEdgeCertificate takes a POST, which adds one and returns an [EdgeCertificate], and a DELETE.
	PathEdgeCertificate Pattern = Prefix + "/edge/certificates/{id}"
)

// EdgeCertificate describes an own certificate, without its key.
type EdgeCertificate struct {
	cluster.OwnCertificateInfo
	// Hosts lists the routes' host names that it serves, sorted.
	Hosts    []string
	Warnings []string `json:",omitempty"`
}
