package audit

import (
	"cmp"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// describePush returns the entry for a write of a pushed image: "push" if it is new to a repository, "tag" for a tag
// that moves to it, and none for the rest.
func describePush(e store.Event, img *cluster.Image) cluster.Audit {
	old, _ := e.Old.(*cluster.Image)
	old = cmp.Or(old, &cluster.Image{})
	for _, name := range img.Names {
		entry := cluster.Audit{Object: cluster.KindImage, Name: name, Stack: cluster.StackOfImageName(name)}
		entry.Detail = cluster.ShortDigest(img.ID)
		switch isTag := strings.Contains(name, ":"); {
		case slices.Contains(old.Names, name):
			continue
		case isTag:
			entry.Action = "tag"
		case old.IsIn(name): // its last tag has moved on
			continue
		default:
			entry.Action = "push"
		}
		return entry
	}

	return cluster.Audit{}
}

// findImageSubject returns whom the change of an image concerns. If stacks share it, that is the one that has added a
// name. Any other change is then of no stack, since nothing tells which one has made it.
func findImageSubject(old, img *cluster.Image) (name, stack string) {
	if len(img.Names) == 0 || img.CountNamesBeside(img.Names[0]) == len(img.Names) {
		return img.Subject()
	}

	added := img.WithNames(func(name string) bool { return !slices.Contains(old.Names, name) })
	if len(added.Names) == 0 {
		return img.DisplayName(), ""
	}
	return added.DisplayName(), cluster.StackOfImageName(added.Names[0])
}
