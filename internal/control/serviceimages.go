package control

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
)

// localImage is an image of the called manager that a spec names, and that no registry has under that name.
type localImage struct {
	record *cluster.Image
	node   string // the manager's name
}

// findLocalImages returns the images of spec that are to become the swarm's, and pins its image if that is a tag below
// [cluster.SwarmImageHost]. Only admins share a manager's images: an operator could name those of any stack.
func (m *Manager) findLocalImages(ctx context.Context, spec *swarm.ServiceSpec) (found []localImage) {
	snap := m.Store.Snapshot()
	pinPushedImages(ctx, snap, spec)

	node, ok := store.Get[*cluster.Node](snap, m.calledManager(ctx))
	who, isFenced := fencedPerson(ctx)
	if isFenced {
		if img, kept := snap.ImageByRef(spec.TaskTemplate.ContainerSpec.Image); kept && who.MayUseImage(img, "") {
			pinSwarmTag(snap, spec, nil) // the fence's refusal of another's would show the digest
		}
		return nil
	}

	for ref := range cluster.ImageRefs(&spec.TaskTemplate) {
		stored := m.FindUnpulledImage(ctx, ref)
		if !ok || stored == nil {
			continue
		}

		img := newImage(stored, node.ID)
		name, _, pinned := strings.Cut(ref, "@")
		if !pinned {
			name = cluster.ImageName(name)
		}
		img.Names = []string{name}
		found = append(found, localImage{img, nodeName(node)})
	}

	pinSwarmTag(snap, spec, found)
	return found
}

// FindUnpulledImage returns the called manager's image of ref, if the caller may share it and it is not the registry's.
// Otherwise, or without an answer, it returns nil, and nodes look for the image as they would for any other.
func (m *Manager) FindUnpulledImage(ctx context.Context, ref string) *engine.StoredImage {
	snap := m.Store.Snapshot()
	node, ok := store.Get[*cluster.Node](snap, m.calledManager(ctx))
	if _, isFenced := fencedPerson(ctx); isFenced || !ok || !mayBeLocal(snap, ref) {
		return nil
	}

	stored, err := m.findImageOn(ctx, node, ref)
	if err != nil || (!cluster.IsSwarmImage(ref) && slices.Contains(stored.Repositories, withoutPort(ref))) {
		return nil
	}
	return stored
}

// mayBeLocal reports whether ref may name an image in the called manager's own engine.
func mayBeLocal(snap *store.Snapshot, ref string) bool {
	if cluster.SwarmImageID(ref) != "" {
		img, ok := snap.ImageByRef(ref)
		return !ok || snap.IsSought(img)
	}
	if cluster.ImageName(ref) == "" || strings.HasPrefix(ref, "sha256:") {
		return false
	}

	return cluster.IsSwarmImage(ref) || snap.Swarm().SharesImages()
}

// withoutPort returns the repository of a reference as [engine.StoredImage] lists it.
func withoutPort(ref string) string {
	host, path, _ := strings.Cut(cluster.Repository(ref), "/")
	if i := strings.LastIndex(host, ":"); i > strings.LastIndex(host, "]") {
		host = host[:i]
	}
	return strings.Trim(host, "[]") + "/" + path
}

// pinSwarmTag adds the digest to the spec's image if that is a tag of the swarm, so that a new build replaces tasks and
// a rollback returns to the old one.
func pinSwarmTag(snap *store.Snapshot, spec *swarm.ServiceSpec, found []localImage) {
	c := *spec.TaskTemplate.ContainerSpec
	tag := cluster.ImageName(c.Image)
	if !cluster.IsSwarmImage(tag) {
		return
	}

	img, ok := snap.ImageByRef(tag)
	if len(found) > 0 && found[0].record.Names[0] == tag {
		img, ok = found[0].record, true
	}
	if ok {
		c.Image = tag + "@" + img.ID
		spec.TaskTemplate.ContainerSpec = &c
	}
}

// useImages writes the records of the local images, and marks the swarm's images that s names as used. It returns an
// error if one that old, which may be nil, did not name is unknown, as another stack's is to an operator.
func (m *Manager) useImages(
	ctx context.Context,
	tx *store.Tx,
	s, old *cluster.Service,
	local []localImage,
) (notices []string, err error) {
	// An earlier request, or another service of this deploy, may have moved the tag.
	movedTag := ""
	if old != nil && hasTasksOlderThanTag(tx.Snapshot, old) {
		movedTag = cluster.ImageName(cluster.ImageOf(&old.Spec))
	}

	for _, l := range local {
		had, wasKept := tx.ImageByRef(l.record.Names[0])
		if _, isKnown := store.Get[*cluster.Image](tx.Snapshot, l.record.ID); !isKnown {
			l.record = cluster.ShallowCopy(l.record)
			l.record.WrittenBy = NewInputAuthor(ctx)
		}

		notice, err := shareLocalImage(tx, l, old == nil || currentImage(old) != currentImage(s))
		if err != nil {
			return nil, err
		}
		if notice == "" {
			continue
		}

		if tx.Count(cluster.KindNode) > 1 {
			notices = append(notices, notice)
		}
		if wasKept && had.ID != l.record.ID {
			movedTag = l.record.Names[0]
		}
	}

	if movedTag != "" && old != nil && sameTemplateWithDefaults(old.Spec.TaskTemplate, s.Spec.TaskTemplate) {
		notices = append(notices, describeMovedTag(movedTag, s.Spec.Name))
	}

	who, isFenced := fencedPerson(ctx)
	for ref := range cluster.ImageRefs(&s.Spec.TaskTemplate) {
		img, ok := tx.ImageByRef(ref)
		ok = ok && (!isFenced || who.MayUseImage(img, ""))
		switch {
		case ok && !img.UnusedAt.IsZero(): // this write also conflicts with the image's deletion
			img = img.Clone().(*cluster.Image)
			img.UnusedAt = time.Time{}
			tx.Write(store.PutSpec(img))
		case ok, !cluster.IsSwarmImage(ref):
		case old != nil && slices.Contains(slices.Collect(cluster.ImageRefs(&old.Spec.TaskTemplate)), ref):
		case m.isFork && cluster.SwarmImageID(ref) != "": // a plan builds nothing
		default:
			return nil, errdefs.ErrNotFound.WithMessage(fmt.Sprintf("No such image: %s: "+
				"push it, build or load it on this manager, or see 'shoal image ls --swarm'", ref))
		}
	}

	return notices, nil
}

// describeMovedTag returns the warning for an update that replaces no task, although a plain tag has a new image.
func describeMovedTag(tag, service string) string {
	repository, _, _ := strings.Cut(cluster.SwarmImageRef(tag, ""), "@")
	swarmTag := repository + tag[strings.LastIndex(tag, ":"):]
	return fmt.Sprintf("%[1]s has a new image, but that replaces no task of %[2]s. "+
		"Any restart may take it, with no revision or checkpoint.\n"+
		"To release it, run 'shoal tag %[1]s %[3]s', and from now on build and deploy under that name.\n"+
		"To only restart: shoal service update --force %[2]s", tag, service, swarmTag)
}

// hasTasksOlderThanTag reports whether the plain tag of a service has got another image since one of its current tasks
// was created.
func hasTasksOlderThanTag(snap *store.Snapshot, s *cluster.Service) bool {
	tag := cluster.ImageName(cluster.ImageOf(&s.Spec))
	claim, ok := store.Get[*cluster.Claim](snap, cluster.ClaimName(cluster.KindImage, tag))
	if !ok || cluster.IsSwarmImage(tag) || !isRebuiltTag(snap, tag) {
		return false
	}

	return slices.ContainsFunc(slices.Collect(snap.TasksByService(s.ID)), func(t *cluster.Task) bool {
		return t.WantsToRun() && t.CreatedAt.Before(claim.UpdatedAt) && t.MatchesService(s)
	})
}

// warnOfRebuiltTag returns a warning if a service is rolled back within a plain tag that has meant another image.
func warnOfRebuiltTag(snap *store.Snapshot, s, old *cluster.Service) []string {
	if currentImage(s) != currentImage(old) || !isRebuiltTag(snap, currentImage(s)) {
		return nil
	}

	tag := cluster.ImageName(currentImage(s))
	return []string{fmt.Sprintf("%s still means its latest build: a rollback brings back no earlier one.\n"+
		"To roll builds back, give each its own tag, or use one below %s/.", tag, cluster.SwarmImageHost)}
}

// isRebuiltTag reports whether the plain tag of an image that the swarm keeps has meant another image before.
func isRebuiltTag(snap *store.Snapshot, image string) bool {
	claim, ok := store.Get[*cluster.Claim](snap, cluster.ClaimName(cluster.KindImage, cluster.ImageName(image)))
	return ok && !claim.UpdatedAt.Equal(claim.CreatedAt)
}

// shareLocalImage writes the record of a local image, and returns what to tell the user of a plain tag. That is nothing
// for an update that leaves the service and the tag with their images.
func shareLocalImage(tx *store.Tx, l localImage, isNewToService bool) (notice string, err error) {
	name := l.record.Names[0]
	if cluster.IsSwarmImage(name) {
		return "", putImage(tx, l.record, time.Time{})
	}

	if had, ok := tx.ImageByRef(name); isNewToService || !ok || had.ID != l.record.ID {
		notice = fmt.Sprintf("%s is in no registry: nodes that lack it get the one of %s.", name, l.node)
	}
	return notice, putImage(tx, l.record, time.Time{})
}

// ReleaseImages takes a stack's names from the swarm's images, and deletes those that nothing else names or uses. The
// tasks of its removed services are no users.
func ReleaseImages(tx *store.Tx, stack string, removed map[string]bool) {
	users := tx.ImageUsers()
	isLeft := func(user string) bool { return !removed[user] }
	isOthers := func(name string) bool { return !strings.HasPrefix(name, cluster.StackRepository(stack)) }

	for _, old := range slices.Collect(store.List[*cluster.Image](tx.Snapshot)) {
		img := old.WithNames(isOthers)
		if len(img.Names) == len(old.Names) || len(img.Names) == 0 && slices.ContainsFunc(users[img.ID], isLeft) {
			continue
		}

		for _, name := range slices.DeleteFunc(slices.Clone(old.Names), isOthers) {
			releaseClaim(tx, cluster.ClaimName(cluster.KindImage, name), img.ID)
		}
		if len(img.Names) == 0 {
			tx.Write(store.Delete(old))
			continue
		}

		img.Sources = slices.DeleteFunc(slices.Clone(img.Sources), func(source string) bool {
			return strings.HasPrefix(source, cluster.ClaimedSource(stack, ""))
		})
		if img.Stack == stack {
			img.Stack = cluster.StackOfImageName(img.Names[0])
		}
		tx.Write(store.PutSpec(img))
	}
}
