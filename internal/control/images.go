package control

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
)

// The bounds of the swarm's images. A deploy every second stays below maxImages.
const (
	maxImages       = 10_000
	maxImageParts   = 16
	maxImageNames   = 64   // for each stack
	maxSharedNames  = 4096 // for all that have an equal image
	maxImageSources = 16
	maxImageText    = 256 // of a stack's name, a source or a builder, in bytes
)

// DescribeImageFunc returns what a node has stored of an image; see [engine.KeptImages].
type DescribeImageFunc func(ctx context.Context, nodeID, ref string) (*engine.StoredImage, error)

type calledKey struct{}

// WithCalledManager returns the context of a request that the manager with this ID has forwarded to the leader.
func WithCalledManager(ctx context.Context, nodeID string) context.Context {
	return context.WithValue(ctx, calledKey{}, nodeID)
}

// calledManager returns the ID of the manager that the request's client has called.
func (m *Manager) calledManager(ctx context.Context) string {
	id, _ := ctx.Value(calledKey{}).(string)
	return cmp.Or(id, m.NodeID)
}

// SwarmImages lists the swarm's images, the newest first. A stack other than "" selects those made for it.
func (c *Control) SwarmImages(ctx context.Context, stack string) ([]shoalapi.SwarmImage, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	return ListImages(ctx, snap, stack), nil
}

// ListImages returns what the person in ctx gets of the images of snap, as [Control.SwarmImages] does.
func ListImages(ctx context.Context, snap *store.Snapshot, stack string) []shoalapi.SwarmImage {
	out := []shoalapi.SwarmImage{}
	describe := describeImages(snap)
	who, isFenced := fencedPerson(ctx)
	for img := range store.List[*cluster.Image](snap) {
		switch {
		case stack != "" && !img.BelongsTo(stack):
		case !isFenced:
			out = append(out, describe(img))
		case who.MayUseImage(img, stack):
			out = append(out, showImageTo(who, snap, stack, describe(img)))
		}
	}

	slices.SortStableFunc(out, func(a, b shoalapi.SwarmImage) int { return b.CreatedAt.Compare(a.CreatedAt) })
	return out
}

// describeImages returns a function that gives the API's representation of the images of snap.
func describeImages(snap *store.Snapshot) func(*cluster.Image) shoalapi.SwarmImage {
	users, current := snap.ImageUsers(), snap.CurrentImages()
	return func(img *cluster.Image) shoalapi.SwarmImage {
		out := shoalapi.SwarmImage{
			Image:        *img,
			Reference:    img.Ref(),
			Copies:       len(snap.ReadyHolders(img)),
			WantedCopies: snap.WantedCopies(img),
			Users:        users[img.ID],
			Current:      current[img.ID],
			Stalled:      snap.IsStalled(img),
		}
		if what, why := snap.ImageProblem(img); what != "" && len(out.Users) > 0 {
			out.Problem = fmt.Sprintf("%s %s: %s", img.DisplayName(), what, why)
		}
		return out
	}
}

// AddImage makes an image that is on nodes the swarm's, or adds names and a source to one that is already.
func (c *Control) AddImage(ctx context.Context, req shoalapi.AddImage) (*shoalapi.SwarmImage, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	names, err := checkAddImage(req)
	if err != nil {
		return nil, err
	}

	who, isFenced := fencedPerson(ctx)
	if isFenced {
		if err := who.CheckImageNames(req.Stack, names); err != nil {
			return nil, err
		}
	}

	img, err := m.assembleImage(ctx, snap, req)
	if err != nil {
		return nil, err
	}

	img.Names, img.Stack, img.Builder = names, req.Stack, req.Builder
	img.WrittenBy = NewInputAuthor(ctx)

	// An admin's build counts as an operator's if it may have an operator's input in it. So no later deploy of an admin
	// takes it for its own by its Source.
	var inputs *cluster.BuildInputs
	if !isFenced && req.Builder != "" && req.Stack != "" {
		inputs = m.findBuildInputs(snap, req)
		img.WrittenBy.IsAdmin = inputs == nil
	}
	img.BuiltWith = inputs

	switch {
	case req.Source == "":
	case isFenced || inputs != nil:
		img.Sources = []string{cluster.ClaimedSource(req.Stack, req.Source)}
	default:
		img.Sources = []string{req.Source}
	}

	err = m.Update(ctx, func(tx *store.Tx) error {
		old, exists := store.Get[*cluster.Image](tx.Snapshot, img.ID)
		if isFenced && !exists {
			if err := checkRoomForImage(tx.Snapshot, req.Stack); err != nil {
				return err
			}
		}

		// An image that two stacks have made alike stays the first one's, and gains names.
		if exists && (isFenced || tx.Preview(req.Stack) != nil) && old.Stack != "" {
			img.Stack = old.Stack
		}
		return putImage(tx, img, m.Store.Now())
	})
	if err != nil {
		return nil, err
	}

	snap = m.Store.Snapshot()
	stored, _ := store.Get[*cluster.Image](snap, img.ID)
	out := describeImages(snap)(cmp.Or(stored, img))
	if isFenced {
		out = showImageTo(who, snap, req.Stack, out)
	}

	out.Reference = img.Ref()
	return &out, nil
}

// checkAddImage returns the request's names as a record holds them, or an error for a malformed request.
func checkAddImage(req shoalapi.AddImage) (names []string, err error) {
	switch {
	case len(req.Names) == 0 || len(req.Names) > maxImageNames:
		return nil, invalidArgument("an image needs 1 to %d names, such as %s/shop/web",
			maxImageNames, cluster.SwarmImageHost)
	case len(req.Parts) == 0 || len(req.Parts) > maxImageParts:
		return nil, invalidArgument("an image needs 1 to %d parts, one for each platform", maxImageParts)
	case max(len(req.Stack), len(req.Source), len(req.Builder)) > maxImageText:
		return nil, invalidArgument("an image's stack, source and builder may have %d bytes each", maxImageText)
	}

	for _, part := range req.Parts {
		if _, err := digest.Parse(part.Digest); err != nil {
			return nil, invalidArgument("invalid digest %q: give the image's whole ID, with sha256:", part.Digest)
		}
	}

	for _, name := range req.Names {
		tagged := cluster.ImageName(name)
		switch {
		case tagged == "":
			return nil, invalidArgument("invalid image name %q: give one such as %s/shop/web, in lower case",
				name, cluster.SwarmImageHost)
		case cluster.IsSwarmImage(name):
			names = append(names, name)
		default:
			names = append(names, tagged)
		}
	}

	return names, nil
}

// assembleImage asks the parts' nodes what they have, and returns a record without names. Several parts are joined.
func (m *Manager) assembleImage(
	ctx context.Context,
	snap *store.Snapshot,
	req shoalapi.AddImage,
) (*cluster.Image, error) {
	_, isFenced := fencedPerson(ctx)
	joined := &cluster.Image{}
	var manifests []ocispec.Descriptor
	for _, part := range req.Parts {
		node, err := findRecord(snap, "node", cmp.Or(part.Node, m.calledManager(ctx)), nodeName)
		if err != nil {
			return nil, err
		}

		stored, err := m.findImageOn(ctx, node, part.Digest)
		if err != nil {
			return nil, err
		}

		// To know a digest is not to have the image.
		if isFenced && !slices.Contains(stored.MadeFor, req.Stack) {
			return nil, noImageOn(node, part.Digest)
		}

		i, err := findPlatform(stored, part)
		if err != nil {
			return nil, err
		}

		img := newImage(stored, node.ID)
		if len(req.Parts) == 1 {
			return img, nil
		}

		manifests = append(manifests, stored.Manifests[i])
		joined.Parts = append(joined.Parts, img.Parts[i])
		joined.Keepers = strlist.AddSorted(joined.Keepers, node.ID)
		joined.Size += stored.Sizes[i]
	}

	return joined, setIndex(joined, manifests)
}

// describeImageTimeout bounds a node's answer about an image, which it reads from its disk.
const describeImageTimeout = 10 * time.Second

// findImageOn returns what a node has of an image. Its errors name the node.
func (m *Manager) findImageOn(ctx context.Context, node *cluster.Node, ref string) (*engine.StoredImage, error) {
	if m.DescribeImage == nil {
		return nil, refusal("cannot read the images of node %s", nodeName(node))
	}

	ctx, cancel := context.WithTimeout(ctx, describeImageTimeout)
	defer cancel()

	stored, err := m.DescribeImage(ctx, node.ID, ref)
	switch {
	case errdefs.IsNotFound(err):
		return nil, noImageOn(node, ref)
	case err != nil: // not Unavailable, which would make a follower try again
		return nil, refusal("cannot read image %s on node %s: %s", ref, nodeName(node), err)
	case len(stored.Manifests) == 0 || len(stored.Manifests) > maxImageParts,
		len(stored.Sizes) != len(stored.Manifests):
		return nil, refusal("image %s on node %s has %s: it may have 1 to %d",
			ref, nodeName(node), text.Count(len(stored.Manifests), "platform"), maxImageParts)
	}

	return stored, nil
}

func noImageOn(node *cluster.Node, ref string) error {
	return errdefs.ErrNotFound.WithMessage(fmt.Sprintf("No such image on node %s: %s", nodeName(node), ref))
}

// findPlatform returns the position of the manifest that a part asks for.
func findPlatform(stored *engine.StoredImage, part shoalapi.AddImagePart) (int, error) {
	if part.Platform == "" {
		return 0, nil
	}

	want, err := platforms.Parse(part.Platform)
	if err != nil {
		return 0, invalidArgument("invalid platform %q: give one such as linux/arm64", part.Platform)
	}

	var has []string
	for i, manifest := range stored.Manifests {
		if manifest.Platform == nil || platforms.NewMatcher(want).Match(*manifest.Platform) {
			return i, nil
		}
		has = append(has, platforms.Format(*manifest.Platform))
	}

	return 0, invalidArgument("image %s is for %s, not for %s", part.Digest, strings.Join(has, ", "), part.Platform)
}

// newImage returns a record without names for an image that is whole on a node.
func newImage(stored *engine.StoredImage, nodeID string) *cluster.Image {
	img := &cluster.Image{
		ID:      stored.Root.Digest.String(),
		Root:    cluster.NewImageBlob(stored.Root),
		Keepers: []string{nodeID},
		Holders: []string{nodeID},
	}
	for i, manifest := range stored.Manifests {
		part := cluster.ImagePart{ImageBlob: cluster.NewImageBlob(manifest), Node: nodeID}
		if p := manifest.Platform; p != nil {
			part.Platform = swarm.Platform{OS: p.OS, Architecture: p.Architecture}
		}

		img.Parts = append(img.Parts, part)
		img.Size += stored.Sizes[i]
	}

	return img
}

// setIndex gives img the index of the manifests as its root. Their order makes no difference.
func setIndex(img *cluster.Image, manifests []ocispec.Descriptor) error {
	if slices.ContainsFunc(manifests, func(d ocispec.Descriptor) bool { return d.Platform == nil }) {
		return invalidArgument("an image that names no platform cannot be joined with others")
	}

	// A builder names its part's platform. By another spelling or a variant, its part could win on others' nodes.
	platformOf := func(d ocispec.Descriptor) string {
		p := platforms.Normalize(*d.Platform)
		return p.OS + "/" + p.Architecture
	}
	slices.SortFunc(manifests, func(a, b ocispec.Descriptor) int { return cmp.Compare(platformOf(a), platformOf(b)) })
	for i := 1; i < len(manifests); i++ {
		if p := platformOf(manifests[i]); p == platformOf(manifests[i-1]) {
			return invalidArgument("two parts of the image are for %s: give one for each platform", p)
		}
	}

	index, err := json.Marshal(ocispec.Index{
		Versioned: specs.Versioned{SchemaVersion: 2},
		MediaType: ocispec.MediaTypeImageIndex,
		Manifests: manifests,
	})

	img.ID, img.Index = digest.FromBytes(index).String(), string(index)
	img.Root = cluster.ImageBlob{MediaType: ocispec.MediaTypeImageIndex, Digest: img.ID, Size: int64(len(index))}
	return err
}

// putImage writes a new record, or merges it into the stored one, and moves its tags to it. unusedAt is for a record
// that is new or unused, and zero if a service is about to use it. It writes nothing if nothing changes.
func putImage(tx *store.Tx, found *cluster.Image, unusedAt time.Time) error {
	img := found.Clone().(*cluster.Image)
	img.UnusedAt = unusedAt
	old, exists := store.Get[*cluster.Image](tx.Snapshot, img.ID)
	if exists {
		img = mergeImage(tx.Snapshot, old, img)
	} else if tx.Count(cluster.KindImage) >= maxImages {
		return refusal("a swarm can keep %d images: unused ones go after an hour", maxImages)
	}

	img.Names = slices.Compact(slices.Sorted(slices.Values(img.Names)))
	for _, name := range found.Names {
		if img.CountNamesBeside(name) > maxImageNames || len(img.Names) > maxSharedNames {
			return refusal("image %s can have %d names in a stack, and %d in all: change it, or use a name that it has",
				cluster.SwarmImageRef(name, img.ID), maxImageNames, maxSharedNames)
		}
	}

	switch {
	case !exists:
		tx.Write(store.Create(img))
	case !slices.Equal(old.Holders, img.Holders):
		tx.Write(store.PutBoth(img))
	case !sameImage(old, img):
		tx.Write(store.PutSpec(img))
	}

	for _, name := range found.Names {
		if hasTag(name) {
			moveTag(tx, name, img.ID)
		}
	}

	return nil
}

// mergeImage returns a copy of old with what a new registration of the same image adds.
func mergeImage(snap *store.Snapshot, old, found *cluster.Image) *cluster.Image {
	img := old.Clone().(*cluster.Image)
	img.Names = append(img.Names, found.Names...)
	img.Stack, img.Builder = cmp.Or(found.Stack, img.Stack), cmp.Or(found.Builder, img.Builder)
	img.Pushed = img.Pushed || found.Pushed
	img.WrittenBy, img.BuiltWith = mergeAuthors(old, found)
	if !img.UnusedAt.IsZero() {
		img.UnusedAt = found.UnusedAt
	}

	img.Sources = append(slices.DeleteFunc(img.Sources, found.HasSource), found.Sources...)
	img.Sources = img.Sources[max(0, len(img.Sources)-maxImageSources):]

	// The new copy replaces lost ones, and those that lack one of its platforms.
	if len(snap.ReadyHolders(old)) == 0 || len(found.Parts) > len(old.Parts) {
		img.Parts, img.Size, img.Holders = found.Parts, found.Size, found.Holders
		img.Keepers = strlist.AddSorted(img.Keepers, found.Keepers...)
	}

	return img
}

func sameImage(a, b *cluster.Image) bool {
	x, errX := store.Marshal(a)
	y, errY := store.Marshal(b)
	return errX == nil && errY == nil && string(x) == string(y)
}

// moveTag gives the claim on a tag to the image id, and takes the name from the image that had it.
func moveTag(tx *store.Tx, tag, id string) {
	claimID := cluster.ClaimName(cluster.KindImage, tag)
	claim, ok := store.Get[*cluster.Claim](tx.Snapshot, claimID)
	if !ok {
		tx.Write(store.Create(&cluster.Claim{ID: claimID, Owner: id}))
		return
	}
	if claim.Owner == id {
		return
	}

	if former, ok := store.Get[*cluster.Image](tx.Snapshot, claim.Owner); ok {
		former = former.Clone().(*cluster.Image)
		repository, _, _ := strings.Cut(cluster.SwarmImageRef(tag, ""), "@")
		former.Names = slices.DeleteFunc(former.Names, func(name string) bool { return name == tag })
		isThere := func(name string) bool { return name == repository || strings.HasPrefix(name, repository+":") }
		if len(former.Names) == 0 || cluster.IsSwarmImage(tag) && !slices.ContainsFunc(former.Names, isThere) {
			former.Names = strlist.AddSorted(former.Names, repository) // by which it stays its stack's
		}
		tx.Write(store.PutSpec(former))
	}

	claim = claim.Clone().(*cluster.Claim)
	claim.Owner = id
	tx.Write(store.PutSpec(claim))
}

func hasTag(name string) bool {
	named, err := reference.ParseNormalizedNamed(name)
	return err == nil && !reference.IsNameOnly(named)
}

// checkHoldsNoLastImage returns an error if an image in use has no other holder than n.
func checkHoldsNoLastImage(snap *store.Snapshot, n *cluster.Node) error {
	isOther := func(id string) bool {
		_, member := store.Get[*cluster.Node](snap, id)
		return member && id != n.ID
	}

	var last []string
	for img := range store.List[*cluster.Image](snap) {
		if img.UnusedAt.IsZero() && slices.Contains(img.Holders, n.ID) && !slices.ContainsFunc(img.Holders, isOther) {
			last = append(last, img.DisplayName())
		}
	}
	if len(last) == 0 {
		return nil
	}

	slices.Sort(last)
	return refusal("node %s has the last copy of %s: bring it back, deploy again, or use --force",
		nodeName(n), strings.Join(last, ", "))
}

// showImageTo returns what an operator sees of an image: nothing of nodes, or of other stacks that have it too. The
// Sources that operators of the stack have claimed count as true.
func showImageTo(who roles.Person, snap *store.Snapshot, stack string, img shoalapi.SwarmImage) shoalapi.SwarmImage {
	shown := shoalapi.SwarmImage{
		Image: cluster.Image{
			ID:       img.ID,
			Meta:     img.Meta,
			Root:     img.Root,
			Size:     img.Size,
			Pushed:   img.Pushed,
			UnusedAt: img.UnusedAt,
		},
		Copies:       img.Copies,
		WantedCopies: img.WantedCopies,
		Current:      img.Current,
		Stalled:      img.Stalled,
	}
	for _, part := range img.Parts {
		shown.Parts = append(shown.Parts, cluster.ImagePart{ImageBlob: part.ImageBlob, Platform: part.Platform})
	}

	if who.May(roles.Deploy, img.Stack) {
		shown.Stack = img.Stack
	}
	for _, name := range img.Names {
		if who.MayNameImage(name, shown.Stack) {
			shown.Names = append(shown.Names, name)
		}
	}

	for _, source := range img.Sources {
		if hash, isOwn := strings.CutPrefix(source, cluster.ClaimedSource(stack, "")); isOwn {
			shown.Sources = append(shown.Sources, hash)
		} else if !strings.Contains(source, "/") && shown.Stack != "" {
			shown.Sources = append(shown.Sources, source)
		}
	}

	for _, user := range img.Users {
		s, isService := snap.ServiceByName(user)
		c, isRevision := snap.ConfigByName(user)
		if isService && who.May(roles.See, s.Spec.Labels[cluster.LabelStack]) ||
			isRevision && who.May(roles.See, c.Spec.Labels[cluster.LabelStack]) {
			shown.Users = append(shown.Users, user)
		}
	}

	shown.Reference = shown.Ref()
	return shown
}
