package datasafety

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
)

// Summary is the evidence on what a failed rollout has done to its stack's data. The fields are those of the same names
// in [cluster.Outcome].
type Summary struct {
	LeftFiles       []string
	HasOnlyAppended bool
	HostFolders     []string
	Connected       []string
	LeftDataAlone   bool
}

// Summarize returns the evidence on the rollout of a stack whose latest revision has failed.
func Summarize(snap *store.Snapshot, stack *cluster.Stack) Summary {
	sum := Summary{HasOnlyAppended: true, LeftDataAlone: !stack.Rollout.FollowsUnsafeAttempt}
	for _, c := range stack.Rollout.Changes {
		if c.Spec == nil || c.Progress == cluster.ChangeWaits {
			continue
		}

		s, exists := store.Get[*cluster.Service](snap, c.ID)
		if !exists { // its tasks may be gone too
			sum.LeftDataAlone = false
			continue
		}

		for t := range snap.AllTasksOf(s.ID) {
			isOfRollout := t.SpecVersion > stack.Rollout.BaseIndex && isOfChange(stack, c, t)
			if isOfRollout && (hasRun(t) || mayBeStarting(t)) {
				sum.addWrites(t, c, ListReturnedVolumes(snap, stack, s), slices.Contains(stack.Latest().Stayed, c.Name))
				sum.addConnections(t, c, snap.StackServices(stack.ID))
			}
		}
	}

	sum.HasOnlyAppended = sum.HasOnlyAppended && len(sum.LeftFiles) > 0
	return sum
}

// addWrites adds what a task has left in other volumes than the returned ones.
func (sum *Summary) addWrites(t *cluster.Task, c *cluster.ServiceChange, returned []*cluster.Volume, hasStayed bool) {
	w := t.Writes()
	hasMigrated := (t.IsHook() || c.IsAwaited) && t.Status.State == swarm.TaskStateComplete
	if w == nil || !w.IsFinal || hasMigrated {
		sum.LeftDataAlone = false
	}

	for _, source := range listChangedData(t, c.Before) {
		isReturned := func(v *cluster.Volume) bool { return v.Name == template.VolumeName(t, source) && !t.IsHook() }
		if slices.ContainsFunc(returned, isReturned) {
			continue
		}

		switch isNamed := slices.Contains(sum.HostFolders, source); {
		case !isHostFolder(source):
			sum.LeftDataAlone = false
		case !isNamed && !slices.Contains(w.Appended, source) && len(sum.HostFolders) < cluster.MaxChangedFiles:
			sum.HostFolders = append(sum.HostFolders, source)
		}

		if !hasStayed {
			sum.LeftFiles = addFiles(sum.LeftFiles, t)
			sum.HasOnlyAppended = sum.HasOnlyAppended && slices.Contains(w.Appended, source)
		}
	}
}

// addConnections adds whether a task may have reached the data of one of the services. The kernel's counters do not
// name the peer, so any connection counts.
func (sum *Summary) addConnections(t *cluster.Task, c *cluster.ServiceChange, services []*cluster.Service) {
	hasOtherData := slices.ContainsFunc(services, func(s *cluster.Service) bool {
		return (s.ID != t.ServiceID || t.IsHook()) && len(template.WrittenVolumes(&s.Spec)) > 0
	})
	if !hasOtherData || t.Writes() == nil {
		return
	}

	sum.LeftDataAlone = sum.LeftDataAlone && t.Writes().HasNotConnected
	if t.Writes().HasConnected && !slices.Contains(sum.Connected, c.Name) {
		sum.Connected = append(sum.Connected, c.Name)
	}
}
