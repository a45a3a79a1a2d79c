package imageshare

import (
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/engine"
)

// The routes. Nodes of different versions use them, so paths and field names must not change.
const (
	// PathLeader is the prefix of a node's requests to the leader. Other managers forward them.
	PathLeader  = "/image/v1/leader/"
	pathFind    = PathLeader + "find"    // POST findRequest; responds with an engine.ImageContent
	pathProof   = PathLeader + "proof"   // POST proofRequest
	pathSources = PathLeader + "sources" // POST sourcesRequest; responds with a sourcesResponse
	pathEnded   = PathLeader + "ended"   // POST endedRequest

	// PathGrant takes the leader's POST of a grantRequest, and responds with a grantResponse.
	PathGrant = "/image/v1/grant"
	// PathBlobs is followed by IMAGE/BLOB, both digests. A source serves GET, with a Range from an offset, and HEAD.
	PathBlobs = "/image/v1/blobs/"
	// PathRelay is followed by NODE/IMAGE/BLOB. A manager passes it on to that node's [PathBlobs].
	PathRelay = "/image/v1/relay/"

	// HeaderNode names the node for which a manager forwards or relays a request.
	HeaderNode = "Shoal-Fetcher"
	// headerIdle comes with status 202, and holds the milliseconds since the source's own fetch made progress.
	headerIdle = "Shoal-Idle"
)

type findRequest struct {
	Ref     string
	Service string `json:",omitempty"`
}

// proofRequest tells that a registry has resolved Ref to Digest, with the service's login.
type proofRequest struct {
	Ref     string
	Service string
	Digest  digest.Digest
}

type sourcesRequest struct {
	// Ref is that of an [engine.ImageContent]. Service, Proved and Whole are those of an [engine.Fetch].
	Ref     string
	Service string `json:",omitempty"`
	Proved  bool   `json:",omitempty"`
	Whole   bool   `json:",omitempty"`
	// Avoid lists the IDs of nodes that have lately failed this one. They come last.
	Avoid []string `json:",omitempty"`
}

type sourcesResponse struct{ Sources []sourceInfo }

type sourceInfo struct {
	NodeID   string
	Hostname string
	Addr     string
	// Fetching means that the node stands earlier in the line, so that waiting for it is safe.
	Fetching bool `json:",omitempty"`
	// Spare means that the node is asked only if the others fail.
	Spare bool `json:",omitempty"`
}

type endedRequest struct {
	Ref string
	OK  bool
}

type grantRequest struct {
	NodeID string
	Image  engine.ImageContent
}

type grantResponse struct {
	// Fetching means that the source is still fetching the image.
	Fetching bool
}

// BlobPath returns the path of a blob below [PathBlobs], and false unless both arguments are digests. A relay must not
// let a worker choose any other path: the source takes the request for a manager's.
func BlobPath(image, blob string) (string, bool) {
	isValid := digest.Digest(image).Validate() == nil && digest.Digest(blob).Validate() == nil
	return PathBlobs + image + "/" + blob, isValid
}
