package rpc

import (
	"net/netip"

	"shoal.dev/shoal/internal/link/pki"
)

// These endpoints of a manager take a POST of a [ReadmitRequest], and return a [RenewResponse]. They belong to feature
// level 6.
const (
	PathReadmit          = "/readmit"            // without a client certificate
	PathReadmitForwarded = "/manager/v1/readmit" // forwarded by a follower
)

// ReadmitRequest asks for a new certificate for a worker whose certificate has expired.
type ReadmitRequest struct {
	CSR   []byte
	Proof pki.Proof
	// From is the request's source address. The manager that the worker has called sets it.
	From netip.Addr `json:"From,omitzero"`
}
