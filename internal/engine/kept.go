package engine

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// KeptImages protects the blobs of images from every removal and prune, without giving them a name. What is kept stays
// so across restarts.
type KeptImages interface {
	// DescribeImage returns what is stored of an image. A digest also finds one that has no name.
	DescribeImage(ctx context.Context, ref string) (*StoredImage, error)
	// KeepImage keeps what is stored of an image, and calls fetch if blobs are missing. All that fetch stores with the
	// context it is given is kept too. If fetch is nil, an image that is not whole yields NotFound and is left alone.
	KeepImage(ctx context.Context, img ImageContent, fetch FetchFunc) error
	// KeptImageIDs lists the images that are kept, whole or not.
	KeptImageIDs(ctx context.Context) ([]string, error)
	// ReleaseImage stops keeping an image, if it is kept. Its blobs are freed unless a name or another image has them.
	ReleaseImage(ctx context.Context, id string) error
	// AdoptImage is like ReleaseImage, but first tags the image by [TagForDigest], so that it stays.
	AdoptImage(ctx context.Context, id string) error
	// SaveContent writes images as an archive for [ImageArchives.Load], tagged by [TagForDigest]. It calls
	// fetch for those that lack blobs, and writes nothing until all are whole.
	SaveContent(ctx context.Context, images []ImageContent, fetch FetchFunc, w io.Writer) error
}

// TagForDigest turns REPOSITORY@DIGEST into a name whose tag is the start of the digest. Unlike the first, it can be
// saved and shows in lists, and it moves no tag that a user has chosen.
func TagForDigest(ref string) string {
	repository, id, _ := strings.Cut(ref, "@")
	return fmt.Sprintf("%s:%.12s", repository, strings.TrimPrefix(id, "sha256:"))
}

// FetchFunc stores the missing blobs of an image.
type FetchFunc func(ctx context.Context, img ImageContent) error

// ImageContent lists the blobs that make an image whole: Root, and Manifests with their configs and layers.
type ImageContent struct {
	Ref  string // in the form REPOSITORY@DIGEST
	Root ocispec.Descriptor
	// Index is the content of Root, if the caller has made it.
	Index []byte `json:",omitempty"`
	// Manifests has a nil Platform for an image that names none.
	Manifests []ocispec.Descriptor
}

// StoredImage describes the platforms of an image that are whole on a host. It has no Ref.
type StoredImage struct {
	ImageContent
	// Sizes has the bytes of each manifest with its blobs.
	Sizes []int64
	// Repositories lists where the image was pulled from or pushed to, without ports, as in docker.io/library/nginx.
	Repositories []string `json:",omitempty"`
	// TaggedAt is when the tag that was asked for got this image. It is zero if a digest was asked for.
	TaggedAt time.Time `json:",omitzero"`
	// Volumes has the paths of its VOLUME instructions.
	Volumes []string `json:",omitempty"`
	// MadeFor lists the owners who have built the image here or sent all of it, and so know its content.
	MadeFor []string `json:",omitempty"`
}

// MadeForLabel returns the label of a root blob that puts owner into [StoredImage.MadeFor]. Its value is "true".
func MadeForLabel(owner string) string { return "shoal/made-for." + owner }
