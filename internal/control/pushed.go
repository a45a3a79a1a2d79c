package control

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
)

// maxStackImages keeps one stack's pushes, and its operators' builds, from taking all of maxImages.
const maxStackImages = 1000

// Push is an image that a manager's registry has received.
type Push struct {
	// Name is a repository of a stack, such as swarm.alt/shop/web, or a tag in it, which moves to the image.
	Name string
	// Node is the ID of the manager, which has the whole image and knows that the stack has given each of its blobs.
	Node  string
	Image engine.StoredImage
	// OnlyRenews means that the swarm has the image, of which only the root is given.
	OnlyRenews bool
}

// PushImage makes a pushed image the swarm's, or adds a name to one that is. The time for which it is kept without a
// user begins anew.
func (c *Control) PushImage(ctx context.Context, p Push) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		img := newImage(&p.Image, p.Node)
		img.Names = []string{p.Name}
		img.Stack = cluster.StackOfImageName(p.Name)
		img.Pushed = true
		img.WrittenBy = NewInputAuthor(ctx)
		old, exists := store.Get[*cluster.Image](tx.Snapshot, img.ID)
		switch {
		case p.OnlyRenews && exists:
			img = old
		case p.OnlyRenews:
			return errdefs.ErrNotFound.WithMessage("No such image: " + img.Ref())
		case exists:
			img.Stack = cmp.Or(old.Stack, img.Stack)
			img.Names = makeRoomForName(tx, old, p.Name)
		default:
			if err := checkRoomForImage(tx.Snapshot, img.Stack); err != nil {
				return err
			}
		}

		return putImage(tx, img, m.Store.Now())
	})
}

// makeRoomForName takes from an image the names that give way to a new one, and returns those to add. A tag replaces
// its bare repository. At [maxImageNames], which an unchanged image with a tag for each commit reaches, it replaces the
// oldest tag of the stack.
func makeRoomForName(tx *store.Tx, old *cluster.Image, name string) (add []string) {
	repository, _, isTag := strings.Cut(name, ":")
	if slices.Contains(old.Names, name) || !isTag && old.IsIn(repository) {
		return nil
	}

	var oldest *cluster.Claim
	obsolete := repository
	if !slices.Contains(old.Names, repository) && old.CountNamesBeside(name) >= maxImageNames {
		for _, other := range old.Names {
			claim, ok := store.Get[*cluster.Claim](tx.Snapshot, cluster.ClaimName(cluster.KindImage, other))
			isStacks := cluster.StackOfImageName(other) == cluster.StackOfImageName(name)
			if ok && isStacks && (oldest == nil || claim.Version.Index < oldest.Version.Index) {
				oldest, obsolete = claim, other
			}
		}
	}

	if oldest != nil {
		tx.Write(store.Delete(oldest))
	}
	if slices.Contains(old.Names, obsolete) {
		img := old.Clone().(*cluster.Image)
		img.Names = slices.DeleteFunc(img.Names, func(other string) bool { return other == obsolete })
		tx.Write(store.PutSpec(img))
	}
	return []string{name}
}

// checkRoomForImage returns an error if a stack has all the images that it may have.
func checkRoomForImage(snap *store.Snapshot, stack string) error {
	count := 0
	for old := range store.List[*cluster.Image](snap) {
		if old.BelongsTo(stack) {
			count++
		}
	}

	if count >= maxStackImages {
		return refusal("stack %s has %d images, which is its limit: unused ones go after an hour, "+
			"except the last %d with a tag in each repository", stack, count, cluster.PushedImagesKept)
	}
	return nil
}

// pinPushedImages gives the images of spec that name the team's listener their names in the swarm, so that no node
// calls it, and adds the digest to each pushed tag.
func pinPushedImages(ctx context.Context, snap *store.Snapshot, spec *swarm.ServiceSpec) {
	pin := func(ref string) string {
		ref = snap.SwarmName(ref)
		if img, ok := snap.PushedImage(ref); ok && !strings.Contains(ref, "@") && mayPull(ctx, ref) {
			return cluster.ImageName(ref) + "@" + img.ID
		}
		return ref
	}

	isChanged := func(ref string) bool { return pin(ref) != ref }
	c := *spec.TaskTemplate.ContainerSpec
	c.Image = pin(c.Image)
	if slices.ContainsFunc(cluster.HookImages(&spec.TaskTemplate), isChanged) {
		steps := cluster.HooksOf(&spec.TaskTemplate, cluster.LabelPreStart)
		for i := range steps {
			steps[i].Image = pin(steps[i].Image)
		}

		c.Labels = maps.Clone(c.Labels)
		c.Labels[cluster.LabelPreStart] = cluster.FormatHooks(steps)
	}

	spec.TaskTemplate.ContainerSpec = &c
}

// mayPull reports whether the person in ctx, if any, operates the stack in whose repository a reference is.
func mayPull(ctx context.Context, ref string) bool {
	who, isFenced := fencedPerson(ctx)
	return !isFenced || who.MayNameImage(ref, "")
}

// DescribePushed answers a client's lookup of an image from the records, as a service's spec would be pinned. It
// returns nil and no error if the reference is the engine's to look up: that of a registry, or one below
// [cluster.SwarmImageHost] that an admin asks for and that was not pushed.
func (c *Control) DescribePushed(ctx context.Context, ref string) (*registry.DistributionInspect, error) {
	m := c.manager.Load()
	if m == nil || !cluster.IsSwarmImage(m.Store.Snapshot().SwarmName(ref)) {
		return nil, nil
	}
	if err := m.ReadBarrier(ctx); err != nil {
		return nil, err
	}

	snap := m.Store.Snapshot()
	name := snap.SwarmName(ref)
	who, isFenced := fencedPerson(ctx)
	img, ok := snap.ImageByRef(name)
	switch {
	case !isFenced && name == ref && (!ok || !img.Pushed):
		return nil, nil
	case !ok || isFenced && !who.MayUseImage(img, ""):
		return nil, errdefs.ErrNotFound.WithMessage(fmt.Sprintf(
			"No such image: %s: push it, or see 'shoal image ls --swarm'", ref))
	}

	found := &registry.DistributionInspect{Descriptor: img.Root.Descriptor()}
	for _, p := range img.Platforms() {
		found.Platforms = append(found.Platforms, ocispec.Platform{OS: p.OS, Architecture: p.Architecture})
	}
	return found, nil
}
