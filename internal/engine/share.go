package engine

import (
	"context"
	"io"

	"github.com/opencontainers/go-digest"
)

// SwarmHost is the registry name of images that only [Peers] have. An engine never resolves it.
const SwarmHost = "swarm.alt"

// Sharing lets an engine get images from other nodes, and give them its own. The [ImageContent] of a registry's image
// has no Manifests, and its Root may hold the digest alone.
type Sharing interface {
	// SetPeers sets whom later pulls ask. Outside a swarm it is nil.
	SetPeers(p Peers)
	// FetchBlobs is a [FetchFunc] for images below [SwarmHost]. It neither unpacks nor names them.
	FetchBlobs(ctx context.Context, img ImageContent) error
	// HasImage reports whether the host has a registry's image under that repository's name, or any part of an image
	// below [SwarmHost].
	HasImage(ctx context.Context, img ImageContent) bool
	// OpenBlob opens a blob. It returns NotFound unless the blob is stored, and belongs to the image.
	OpenBlob(ctx context.Context, img ImageContent, blob digest.Digest) (io.ReadSeekCloser, error)
}

// Peers leads to the images of other nodes. It is safe for concurrent use.
type Peers interface {
	// Find returns the image that other nodes may give this one for ref, without a question to a registry. service is
	// as in [PullOptions].
	Find(ctx context.Context, ref, service string) (ImageContent, error)
	// Resolved tells that the registry has resolved ref with the login of the service. It does not block.
	Resolved(ref, service string, d digest.Digest)
	// Begin begins a transfer, which the caller must end. It does not block.
	Begin(ctx context.Context, f Fetch) Transfer
}

// Fetch describes what a [Transfer] is for.
type Fetch struct {
	Image   ImageContent
	Service string
	// Proved means that the registry has just resolved the image with the service's login.
	Proved bool
	// Whole asks for all parts, not only the host's platform.
	Whole bool
}

// Transfer gets the blobs of one image from other nodes. It is safe for concurrent use.
type Transfer interface {
	// Open returns a blob from offset on. It waits while a node is still fetching that blob, and fails once no node is
	// left to ask. lastResort also allows the ways that are slower than a registry.
	Open(ctx context.Context, blob digest.Digest, offset int64, lastResort bool) (Blob, error)
	// Progress tells that bytes of the image have arrived, and Stored that a blob is complete. Other nodes may be
	// waiting for them.
	Progress()
	Stored()
	// End ends the transfer. ok tells whether the host has the image.
	End(ok bool)
}

// Blob is the bytes of a blob as one node sends them.
type Blob interface {
	io.ReadCloser
	// Reject tells that the bytes were wrong or broke off, so that [Transfer.Open] turns to another node.
	Reject(reason error)
}
