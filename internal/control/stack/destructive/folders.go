package destructive

import (
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
)

// findAbandonedFolders finds the services that return, as after `compose down`, with a new ./ path and without one that
// they had. Their old specs are gone, but the volumes remember who has used them.
func findAbandonedFolders(before, after *inventory) (found []Change) {
	lastUsed := listLastUsed(before.Volumes)
	for _, s := range after.services {
		if before.find(s.name) != nil {
			continue
		}

		had, isKnown := lastUsed[s.name]
		left := slices.DeleteFunc(slices.Clone(had), s.mounts)
		if !isKnown && len(before.services) == 0 { // it may be one of the removed services under another name
			for name, volumes := range lastUsed {
				if after.find(name) == nil {
					had = append(had, volumes...)
				}
			}
			left = slices.DeleteFunc(slices.Clone(had), after.mounts)
		}

		stack := s.spec.Labels[cluster.LabelStack]
		left = slices.DeleteFunc(left, func(volume string) bool { return !cluster.IsNamedLikeFolder(stack, volume) })
		var gets []string
		for _, d := range s.data {
			if d.isFromFolder && d.isWritten && !slices.Contains(had, d.volume) {
				gets = append(gets, d.volume)
			}
		}
		if len(left) == 0 || len(gets) == 0 {
			continue
		}

		code := check.AbandonedFolder
		if isKnown {
			code = check.ReplacedVolume
		}

		stays, next := text.ListSome(strlist.AddSorted(left), maxNames), text.ListSome(strlist.AddSorted(gets),
			maxNames)
		found = append(found, Change{
			Code:   code,
			Kind:   shoalapi.AllowNewPaths,
			Text:   fmt.Sprintf("the data of earlier ./ paths stays in %s, and %s gets %s", stays, s.name, next),
			Advice: "keep the old path",
		})
	}
	return found
}

// listLastUsed returns, by service, the volumes of its latest task that still exist. Those of earlier tasks were given
// up by a deploy that has been checked.
func listLastUsed(volumes []*cluster.Volume) map[string][]string {
	latest := map[string]time.Time{}
	for _, v := range volumes {
		for _, user := range v.Users {
			if user.At.After(latest[user.Service]) {
				latest[user.Service] = user.At
			}
		}
	}

	used := map[string][]string{}
	for _, v := range volumes {
		for _, user := range v.Users {
			if user.At.Equal(latest[user.Service]) && !v.HomeReport().Missing {
				used[user.Service] = append(used[user.Service], v.Name)
			}
		}
	}
	return used
}

func (s *service) mounts(volume string) bool {
	for _, d := range s.data {
		if d.volume == volume {
			return true
		}
	}
	return false
}

func (v *inventory) mounts(volume string) bool {
	return slices.ContainsFunc(v.services, func(s *service) bool { return s.mounts(volume) })
}
