package cluster

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// StackRepository returns how the names of a stack's images begin, such as "swarm.alt/shop/". A stack whose name has
// to be changed for that, such as Shop, gets a hash too.
func StackRepository(stack string) string {
	owner := pathComponent(stack)
	if owner != stack {
		owner = fmt.Sprintf("%s--%.3x", owner, sha256.Sum256([]byte(stack)))
	}
	return SwarmImageHost + "/" + owner + "/"
}

// LocalRepository returns how the names begin under which the swarm keeps a manager's own tags for a stack. No build of
// the stack has such a name.
func LocalRepository(stack string) string { return StackRepository(stack) + "local/" }

// StackImageName returns the repository of a stack's images with this name, such as swarm.alt/shop/web.
func StackImageName(stack, name string) string { return StackRepository(stack) + pathComponent(name) }

var separators = regexp.MustCompile(`[^a-z0-9]+`)

// pathComponent returns the nearest name that a repository's path allows: lower case, with single separators inside.
func pathComponent(name string) string {
	name = separators.ReplaceAllStringFunc(strings.ToLower(name), func(run string) string {
		if run == "." || run == "_" {
			return run
		}
		return "-"
	})
	return cmp.Or(strings.Trim(name, "._-"), "x")
}

// StackOfImageName returns the stack in whose [StackRepository] a reference is, or "". A stack whose name was changed
// in any other way than a preview's is not found: its hash is too short to tell it from others.
func StackOfImageName(ref string) string {
	path, isSwarms := strings.CutPrefix(ref, SwarmImageHost+"/")
	stack, _, isBelow := strings.Cut(path, "/")
	switch {
	case !isSwarms || !isBelow:
		return ""
	case pathComponent(stack) == stack:
		return stack
	}

	// A preview's name has lost only one of its two dashes.
	plain, _, _ := strings.Cut(stack, "--")
	for i := range min(len(plain), maxStackLength) {
		preview := PreviewStack(plain[:i], plain[i+1:])
		if plain[i] == '-' && strings.HasPrefix(ref, StackRepository(preview)) {
			return preview
		}
	}
	return ""
}

// ClaimedSource returns a hash as [Image.Sources] holds it when an operator of the stack has given it. Nobody can check
// that it has led to the image, so others do not take it for their own.
func ClaimedSource(stack, hash string) string { return stack + "/" + hash }

// CountNamesBeside counts the image's names that are in the same [StackRepository] as name or, like it, in none.
func (i *Image) CountNamesBeside(name string) (count int) {
	ownerOf := func(name string) string {
		path, isSwarms := strings.CutPrefix(name, SwarmImageHost+"/")
		if owner, _, isBelow := strings.Cut(path, "/"); isSwarms && isBelow {
			return owner
		}
		return ""
	}

	owner := ownerOf(name)
	for _, other := range i.Names {
		if ownerOf(other) == owner {
			count++
		}
	}
	return count
}

// WithNames returns a shallow copy of the image with only the names that keep accepts.
func (i *Image) WithNames(keep func(name string) bool) *Image {
	shown := *i
	shown.Names = slices.DeleteFunc(slices.Clone(i.Names), func(name string) bool { return !keep(name) })
	return &shown
}
