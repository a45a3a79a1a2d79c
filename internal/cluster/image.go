package cluster

import (
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// SwarmImageHost is the registry name of images that exist only in the swarm. Nobody can register a name under .alt
// (RFC 9476), and no node resolves it.
const SwarmImageHost = "swarm.alt"

const (
	// ImageCopies is the number of nodes that keep an image, if the swarm has that many.
	ImageCopies = 3
	// ImageGrace is how long an image is kept that nothing uses, as between a build and its deploy.
	ImageGrace = time.Hour
)

// Image is an image that is in no registry, and that the swarm therefore keeps. Its ID is the digest of its manifest
// or index, and Holders and Failures are its state part.
type Image struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	// Names is sorted, and in the form of [ImageName]. A name with a tag belongs to one record, by [ClaimName]. A
	// repository such as swarm.alt/shop/web is shared by all versions.
	Names []string `json:",omitempty"`
	// Stack is the stack that the image was last made for, and Builder the ID of the node that built it.
	Stack   string `json:",omitempty"`
	Builder string `json:",omitempty"`
	// Sources holds the hashes of the inputs that have led to this image, the latest last; see [ClaimedSource].
	Sources []string `json:",omitempty"`
	// Pushed means that the image came through the team's registry; see [PushedImageGrace].
	Pushed bool `json:",omitempty"`
	// WrittenBy is who has built, pushed or tagged the image, or the admin who has accepted it.
	WrittenBy *InputAuthor `json:",omitempty"`
	// BuiltWith is why an admin's build counts as an operator's in WrittenBy.
	BuiltWith *BuildInputs `json:",omitempty"`

	// Root describes the blob whose digest is the ID.
	Root ImageBlob
	// Index is the text of that blob if the swarm has joined it from Parts. No node has it at first.
	Index string `json:",omitempty"`
	// Parts has a manifest for each platform. The image consists of Root and all below these; an index may list more.
	Parts []ImagePart
	// Size is the sum of the blobs' sizes.
	Size int64 `json:",omitempty"`

	// Keepers lists the IDs of the nodes that are to keep a whole copy, sorted.
	Keepers []string `json:",omitempty"`
	// UnusedAt is since when nothing has used the image, in swarm time, or zero while something does.
	UnusedAt time.Time `json:"UnusedAt,omitzero"`

	// Holders lists the IDs of the nodes that have reported a whole copy, sorted.
	Holders []string `json:",omitempty"`
	// Failures tells, by node ID, why a keeper cannot get its copy. It goes on trying, and does not count meanwhile.
	Failures map[string]string `json:",omitempty"`
}

// ImageBlob describes a manifest or an index.
type ImageBlob struct {
	MediaType string
	Digest    string
	Size      int64
}

// NewImageBlob is the reverse of [ImageBlob.Descriptor].
func NewImageBlob(d ocispec.Descriptor) ImageBlob {
	return ImageBlob{MediaType: d.MediaType, Digest: d.Digest.String(), Size: d.Size}
}

// Descriptor returns the blob in the form that content stores take.
func (b ImageBlob) Descriptor() ocispec.Descriptor {
	return ocispec.Descriptor{MediaType: b.MediaType, Digest: digest.Digest(b.Digest), Size: b.Size}
}

// ImagePart is one platform's manifest in an [Image].
type ImagePart struct {
	ImageBlob
	// Platform is empty for files that fit any node.
	Platform swarm.Platform `json:"Platform,omitzero"`
	// Node is the ID of the node that the part came from, and is its only source. It is cleared once the image has a
	// holder.
	Node string `json:",omitempty"`
}

func (*Image) Kind() Kind                 { return KindImage }
func (i *Image) Key() string              { return i.ID }
func (i *Image) GetMeta() *swarm.Meta     { return &i.Meta }
func (i *Image) GetStateVersion() *uint64 { return &i.StateVersion }
func (i *Image) Clone() Object            { return deepCopy(i) }

// MergeState implements [Object].
func (i *Image) MergeState(from Object) {
	state := from.(*Image)
	i.Holders, i.Failures = state.Holders, state.Failures
}

// Platforms returns the platforms on which the image runs, or nil if it fits any.
func (i *Image) Platforms() (all []swarm.Platform) {
	for _, part := range i.Parts {
		if part.Platform == (swarm.Platform{}) {
			return nil
		}
		if part.Platform.OS != AttestationOS { // an attestation
			all = append(all, part.Platform)
		}
	}
	return all
}

// Nodes returns the sorted IDs of the keepers and holders.
func (i *Image) Nodes() []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(i.Keepers, i.Holders))))
}

// HasSource reports whether inputs with this hash have led to the image.
func (i *Image) HasSource(hash string) bool { return slices.Contains(i.Sources, hash) }

// Ref returns the reference by which any node finds the image, in the repository of its first name.
func (i *Image) Ref() string {
	if len(i.Names) == 0 {
		return SwarmImageRef("", i.ID)
	}
	return SwarmImageRef(i.Names[0], i.ID)
}

// DisplayName returns the image's first name for a message. One without a tag gets the start of the digest.
func (i *Image) DisplayName() string {
	if len(i.Names) > 0 && ImageName(i.Names[0]) == i.Names[0] {
		return i.Names[0]
	}

	const shortLength = len("@sha256:") + 12
	ref := i.Ref()
	return ref[:min(len(ref), strings.Index(ref, "@")+shortLength)]
}

// Subject is described at [SubjectOf]. The name is that stack's, although others may have an equal image.
func (i *Image) Subject() (name, stack string) {
	repository := StackRepository(i.Stack)
	own := i.WithNames(func(name string) bool { return strings.HasPrefix(name, repository) })
	if i.Stack == "" || len(own.Names) == 0 {
		own = i
	}
	return own.DisplayName(), i.Stack
}

// BelongsTo reports whether the image was made for the stack. Equal builds of two stacks belong to both.
func (i *Image) BelongsTo(stack string) bool {
	isOfStack := func(name string) bool { return StackOfImageName(name) == stack }
	return stack != "" && (i.Stack == stack || slices.ContainsFunc(i.Names, isOfStack))
}

// CanKeep reports whether the node is fit to be a keeper of the image.
func (n *Node) CanKeep(img *Image) bool { return n.WhyCannotKeep(img) == "" }

// WhyCannotKeep returns what makes the node unfit to be a keeper of the image, as the rest of a sentence, or "". A
// drained worker is on its way out, while a drained manager often stays for good.
func (n *Node) WhyCannotKeep(img *Image) string {
	switch {
	case n.Status.State != swarm.NodeStateReady:
		return "is down"
	case n.Spec.Availability == swarm.NodeAvailabilityDrain && n.Spec.Role != swarm.NodeRoleManager:
		return "is drained"
	case n.DiskFull != 0 && !slices.Contains(img.Holders, n.ID):
		return "has a full disk"
	}
	return ""
}

// IsSwarmImage reports whether a reference is below [SwarmImageHost].
func IsSwarmImage(ref string) bool { return strings.HasPrefix(ref, SwarmImageHost+"/") }

// SwarmImageID returns the digest of a reference below [SwarmImageHost], or "" for any other or one without a digest.
func SwarmImageID(ref string) string {
	_, id, _ := strings.Cut(ref, "@")
	if !IsSwarmImage(ref) {
		return ""
	}
	return id
}

// SwarmImageRef returns the reference of the image id in the swarm's repository for name: swarm.alt/app@ID for both
// app:1 and swarm.alt/app.
func SwarmImageRef(name, id string) string {
	path := "image"
	if named, err := reference.ParseNormalizedNamed(name); err == nil {
		path = reference.Path(named)
		if reference.Domain(named) == "docker.io" {
			path = reference.FamiliarName(named)
		}
	}
	return SwarmImageHost + "/" + path + "@" + id
}

// ImageName returns a reference without a digest as [Image.Names] holds it: familiar, and with the tag "latest" if it
// has none. It returns "" for a reference that is pinned or invalid.
func ImageName(ref string) string {
	named, err := reference.ParseNormalizedNamed(ref)
	if _, pinned := named.(reference.Digested); err != nil || pinned {
		return ""
	}
	return reference.FamiliarString(reference.TagNameOnly(named))
}

// ImageOf returns the image of a service's containers, or "".
func ImageOf(spec *swarm.ServiceSpec) string {
	if spec == nil || spec.TaskTemplate.ContainerSpec == nil {
		return ""
	}
	return spec.TaskTemplate.ContainerSpec.Image
}

// SplitDigest returns an image's tag, as [ImageName] spells it, and its digest. A reference with a digest may have no
// tag, and an image's ID has neither.
func SplitDigest(image string) (tag, digest string) {
	parsed, err := reference.ParseAnyReference(image)
	if _, isNamed := parsed.(reference.Named); err != nil || !isNamed {
		return "", ""
	}

	name, digest, isPinned := strings.Cut(image, "@")
	if _, isTagged := parsed.(reference.Tagged); isPinned && !isTagged {
		return "", digest
	}
	return ImageName(name), digest
}

// ShortDigest returns a digest with only the twelve digits that Docker shows.
func ShortDigest(digest string) string { return digest[:min(len(digest), len("sha256:")+12)] }

// ImageRefs yields the references of all images that a task spec names: its container's first, then those of its mounts
// and pre-start hooks.
func ImageRefs(t *swarm.TaskSpec) iter.Seq[string] {
	return func(yield func(string) bool) {
		if t.ContainerSpec == nil || !yield(t.ContainerSpec.Image) {
			return
		}

		for _, m := range t.ContainerSpec.Mounts {
			if m.Type == mount.TypeImage && !yield(m.Source) {
				return
			}
		}

		for _, ref := range HookImages(t) {
			if !yield(ref) {
				return
			}
		}
	}
}

// SwarmImageIDs yields the IDs of the swarm's images that a task spec pins, as [LabelKeeps] lists them.
func SwarmImageIDs(t *swarm.TaskSpec) iter.Seq[string] {
	return func(yield func(string) bool) {
		for ref := range ImageRefs(t) {
			if id := SwarmImageID(ref); id != "" && !yield(id) {
				return
			}
		}
	}
}
