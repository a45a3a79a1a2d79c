package datasafety

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
)

// A node sees which files have changed while a task ran, but not who has changed them. So a worker's thumbnails keep a
// failed web service from going back, and the plan and the advice must not blame the new code for them.

// ListCommonVolumes returns the volumes and host folders to which both s and another of the services write.
func ListCommonVolumes(s *cluster.Service, services []*cluster.Service) []string {
	return slices.DeleteFunc(listSources(&s.Spec, cluster.HoldsData), func(source string) bool {
		return !slices.ContainsFunc(services, func(other *cluster.Service) bool {
			return other.ID != s.ID && slices.Contains(listSources(&other.Spec, cluster.HoldsData), source)
		})
	})
}

// ListOtherWriters returns the [cluster.Outcome.OtherWriters] of a stack whose latest revision has just failed. It
// returns none if a service that stays has changed files that only the new code could reach.
func ListOtherWriters(snap *store.Snapshot, stack *cluster.Stack) (names []string) {
	var failed, others []*cluster.Task
	for _, s := range snap.StackServices(stack.ID) {
		i := slices.IndexFunc(stack.Rollout.Changes, func(c *cluster.ServiceChange) bool {
			return c.ID == s.ID && c.Spec != nil && c.Progress != cluster.ChangeWaits
		})

		for t := range snap.AllTasksOf(s.ID) {
			isNew := i >= 0 && t.SpecVersion > stack.Rollout.BaseIndex && isOfChange(stack, stack.Rollout.Changes[i], t)
			switch {
			case !isNew && hasRun(t):
				others = append(others, t)
			case isNew && slices.Contains(stack.Latest().Stayed, s.Spec.Name):
				failed = append(failed, t)
			}
		}
	}

	for _, t := range failed {
		for _, source := range listChangedData(t, nil) {
			writers := slices.DeleteFunc(slices.Clone(others), func(other *cluster.Task) bool {
				return !hasRunBeside(other, t) || !mayWriteTo(other, template.VolumeName(t, source))
			})

			isHarmless := slices.Contains(t.Writes().Appended, source) && !wasReady(t)
			if len(writers) == 0 && !isHarmless {
				return nil
			}
			for _, writer := range writers {
				names = append(names, writer.ServiceName)
			}
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// hasRunBeside reports whether other may have run on t's node at the same time as t. The predecessor of t ends after t
// is created even if it stops first, so it counts only while it runs.
func hasRunBeside(other, t *cluster.Task) bool {
	hasEndedSince := other.ServiceID != t.ServiceID && other.EndedAt.After(t.CreatedAt)
	return other.NodeID == t.NodeID && (!other.Ended() || hasEndedSince)
}

// mayWriteTo reports whether a task has a writable mount of a volume, or of any part of a host folder.
func mayWriteTo(t *cluster.Task, source string) bool {
	return slices.ContainsFunc(listMounts(&t.Spec), func(m mount.Mount) bool {
		own := template.VolumeName(t, m.Source)
		return cluster.HoldsData(m) && (strings.HasPrefix(own+"/", source+"/") || strings.HasPrefix(source, own+"/"))
	})
}
