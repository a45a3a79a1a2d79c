package roles

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// partOfID matches what a node takes for the start of an image's ID.
var partOfID = regexp.MustCompile(`(^|^sha256:|@sha256:)[0-9a-f]{0,63}$`)

// checkImages refuses to add an image that the swarm keeps for another stack, or for none. It may hold their code.
func (f fence) checkImages(old, spec *swarm.ServiceSpec) error {
	had := slices.Collect(cluster.ImageRefs(&old.TaskTemplate))
	for ref := range cluster.ImageRefs(&spec.TaskTemplate) {
		if slices.Contains(had, ref) {
			continue
		}
		if err := f.checkImage(ref); err != nil {
			return err
		}
	}

	return f.checkFollowedTag(old, spec)
}

// checkImage returns an error if a reference leads to an image that the swarm keeps for others, or may come to. A node
// that has one also finds it by its digest.
func (f fence) checkImage(ref string) error {
	if partOfID.MatchString(ref) { // whatever it matches, or the refusals would spell out an ID
		return fmt.Errorf("the image %q, which a node could take for the start of an image's ID: add its tag", ref)
	}

	name := f.snap.SwarmName(ref)
	img, isKept := f.snap.ImageByRef(name)
	if !isKept {
		digits := strings.TrimPrefix(name[strings.LastIndex(name, "@")+1:], "sha256:")
		img, isKept = store.Get[*cluster.Image](f.snap, "sha256:"+digits)
	}

	switch {
	case isKept && isLentTo(f.snap, img, f.stack):
	case isKept && !img.BelongsTo(f.stack),
		!isKept && cluster.IsSwarmImage(name) && !f.isPlanned(name),
		!strings.Contains(name, "@") && f.isOthersTag(name):
		return fmt.Errorf("the image %q is not the stack's", ref)
	}
	return nil
}

// isOthersTag reports whether a tag is the swarm's, and outside the stack's repositories.
func (f fence) isOthersTag(tag string) bool {
	return cluster.IsSwarmImage(tag) && !strings.HasPrefix(tag, cluster.StackRepository(f.stack))
}

// checkFollowedTag refuses to follow another stack's tag. The swarm would apply its next image unchecked.
func (f fence) checkFollowedTag(old, spec *swarm.ServiceSpec) error {
	was, _ := cluster.TagCheckOf(old) // control refuses invalid labels
	check, _ := cluster.TagCheckOf(spec)
	if check == nil || !f.isOthersTag(f.snap.SwarmName(check.Tag)) {
		return nil
	}
	if was != nil && was.Tag == check.Tag && (check.OnlyNotifies || !was.OnlyNotifies) {
		return nil
	}
	return fmt.Errorf("automatic updates of the tag %s, which is not the stack's", check.Tag)
}

// isPlanned reports whether a reference without a record is one that a dry run makes up for an image of the stack.
// Package control refuses it anywhere else.
func (f fence) isPlanned(ref string) bool {
	return f.stack != "" && cluster.SwarmImageID(ref) != "" && strings.HasPrefix(ref, cluster.StackRepository(f.stack))
}

// MayUseImage reports whether the image belongs to a stack that p may deploy. A stack other than "" must be that one.
func (p Person) MayUseImage(img *cluster.Image, stack string) bool {
	if stack != "" {
		return p.May(Deploy, stack) && img.BelongsTo(stack)
	}

	previews, _ := p.Previews(Deploy)
	if slices.ContainsFunc(previews, func(preview string) bool { return isLentTo(p.snapshot(), img, preview) }) {
		return true
	}

	isOwn := func(name string) bool { return p.MayNameImage(name, "") }
	return img.Stack != "" && p.May(Deploy, img.Stack) || slices.ContainsFunc(img.Names, isOwn)
}

// MayNameImage reports whether a name is in the repository of a stack that p may deploy. The stack of the image is
// needed only if its name is not that of its repository.
func (p Person) MayNameImage(name, imageStack string) bool {
	stack := cmp.Or(cluster.StackOfImageName(name), imageStack)
	return stack != "" && p.May(Deploy, stack) && strings.HasPrefix(name, cluster.StackRepository(stack))
}

// CheckImageNames returns a PermissionDenied error unless p may deploy the stack, and the names are in its repository.
func (p Person) CheckImageNames(stack string, names []string) error {
	if stack == "" {
		return p.Check(Administer, "")
	}
	if err := p.Check(Deploy, stack); err != nil {
		return err
	}

	for _, name := range names {
		if prefix := cluster.StackRepository(stack); !strings.HasPrefix(name, prefix) {
			return denied("image %s needs an admin: the name does not start with %s", name, prefix)
		}
	}

	return nil
}

// checkImageChange lets p add and move the names and Sources of p's stacks, also on an image that another stack has too.
// That p has the image's content is for package control to check, which asks the node.
func (p Person) checkImageChange(snap *store.Snapshot, e store.Event) error {
	if marksImageAsUsed(e) {
		return nil // written along with the service that uses it
	}

	old, _ := e.Old.(*cluster.Image)
	img, _ := e.New.(*cluster.Image)
	old = cmp.Or(old, &cluster.Image{})
	if img == nil || img.Stack != old.Stack && (old.Stack != "" || !p.May(Deploy, img.Stack)) {
		return p.Check(Administer, "")
	}

	mayName := func(name string) bool { return p.MayNameImage(name, img.Stack) }
	for _, name := range slices.Concat(old.Names, img.Names) {
		if slices.Contains(old.Names, name) != slices.Contains(img.Names, name) && !mayName(name) {
			return denied("image %s needs an admin: the name is not the stack's", name)
		}
		if !slices.Contains(old.Names, name) && isTakenOutside(snap, name) {
			return denied("image %s needs an admin: a service beyond the operator restrictions would run it: "+
				"use another tag", name)
		}
	}

	for _, source := range img.Sources {
		if stack, _, isClaim := strings.Cut(source, "/"); !old.HasSource(source) && !(isClaim && p.May(Deploy, stack)) {
			return denied("image %s needs an admin: the source %q is not the stack's", img.DisplayName(), source)
		}
	}

	if !p.MayUseImage(img, "") && !p.MayUseImage(old, "") {
		return p.Check(Administer, "")
	}
	return nil
}

// marksImageAsUsed reports whether a change of an image only clears its UnusedAt.
func marksImageAsUsed(e store.Event) bool {
	old, ok := e.Old.(*cluster.Image)
	if !ok || e.New == nil {
		return false
	}

	used := *old
	used.UnusedAt = time.Time{}
	return sameEncoding(&used, e.New)
}
