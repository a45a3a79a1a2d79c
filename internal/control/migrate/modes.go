package migrate

import (
	"cmp"
	"encoding/json"
	"iter"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// markEarlierRules gives the specs of 0.3 and 0.4 the label that guards their first deploy. As a label, the mark goes
// along with a rollback or a restore.
func markEarlierRules(snap *store.Snapshot) iter.Seq[cluster.Object] {
	return editLabels(snap, func(labels map[string]string) bool {
		if !cluster.IsComposeMode(labels) || hasVersionLabels(labels) || cluster.HasEarlierRules(labels) {
			return false
		}

		labels[cluster.LabelEarlierRules] = "true"
		return true
	})
}

// removeVersionLabels keeps the next deploy, which lacks those labels, from updating every service.
func removeVersionLabels(snap *store.Snapshot) iter.Seq[cluster.Object] {
	return editLabels(snap, func(labels map[string]string) bool {
		had := len(labels)
		for name := range cluster.VersionLabels {
			delete(labels, name)
		}
		return len(labels) != had
	})
}

// ForPreviousRelease returns a task as a worker of the release before must get it to run it by today's rules.
func ForPreviousRelease(t *cluster.Task) *cluster.Task {
	if !cluster.IsComposeMode(t.Labels) || hasVersionLabels(t.Labels) {
		return t
	}

	t = cluster.ShallowCopy(t)
	t.Labels = maps.Clone(t.Labels)
	maps.Copy(t.Labels, cluster.VersionLabels)
	return t
}

func hasVersionLabels(labels map[string]string) bool {
	for name, value := range cluster.VersionLabels {
		if labels[name] != value {
			return false
		}
	}
	return true
}

// editLabels calls edit with the labels of every spec that a service has or may get back, and yields the records in
// which it has changed some. Tasks keep their labels, and no task is replaced for those of its service.
func editLabels(snap *store.Snapshot, edit func(labels map[string]string) (isChanged bool)) iter.Seq[cluster.Object] {
	editEach := func(specs ...swarm.ServiceSpec) (isChanged bool) {
		for _, spec := range specs {
			isChanged = edit(spec.Labels) || isChanged
		}
		return isChanged
	}

	services := editAll(snap, func(s *cluster.Service) bool {
		return editEach(s.Spec, *cmp.Or(s.PreviousSpec, &swarm.ServiceSpec{}))
	})

	stacks := editAll(snap, func(stack *cluster.Stack) (isChanged bool) {
		for spec := range stack.SpecsInUse() {
			isChanged = editEach(*spec) || isChanged
		}
		return isChanged
	})

	revisions := editAll(snap, func(config *cluster.Config) bool {
		if cluster.RevisionNumber(&config.Spec) == 0 {
			return false
		}

		revision, err := cluster.ParseRevision(&config.Spec)
		if err != nil || !editEach(slices.Collect(maps.Values(revision.Services))...) {
			return false // a user can give any config a revision's label
		}

		config.Spec.Data, err = json.Marshal(revision)
		return err == nil
	})

	return func(yield func(cluster.Object) bool) {
		for _, records := range []iter.Seq[cluster.Object]{services, stacks, revisions} {
			for record := range records {
				if !yield(record) {
					return
				}
			}
		}
	}
}
