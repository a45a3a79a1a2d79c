// Package history reads and writes what the cluster state remembers of a stack: its record, its revisions, the outcome
// of each revision, and the states that its restore points name. It does no I/O.
//
// A revision is a config with the specs of all services and the files that they were made from. Its outcome, in the
// stack's record, says whether it went live, has failed or was superseded.
package history

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/redact"
	"shoal.dev/shoal/internal/control/visible"
)

// These limits bound a stack's history.
const (
	// KeptLive is how many of the last live revisions are kept, however many failed revisions follow them.
	KeptLive = 2
	// An outcome keeps MaxKeptWarnings, and maxOutcomeText characters of each text.
	MaxKeptWarnings = 20
	maxOutcomeText  = 600
)

// Shorten cuts a text to the length that an outcome keeps.
func Shorten(s string) string { return fmt.Sprintf("%.*s", maxOutcomeText, s) }

// OutcomeText returns a text that may quote a command or a value as a revision's outcome keeps it, for `stack history`.
func OutcomeText(snap *store.Snapshot, stack, text string) string {
	return Shorten(redact.ForStack(snap, stack).Hide(text))
}

// LoadStack returns a copy of a stack's record, or a new one.
func LoadStack(snap *store.Snapshot, name string) *cluster.Stack {
	if s, ok := store.Get[*cluster.Stack](snap, name); ok {
		return s.Clone().(*cluster.Stack)
	}
	return &cluster.Stack{ID: name}
}

// PutStack writes a stack if it has changed, without the outcomes of revisions that are gone. Once no revision is left,
// the record keeps only what survives a removal, and is deleted if that is nothing.
func PutStack(tx *store.Tx, stack *cluster.Stack) {
	latest := stack.Latest().ID
	exists := func(o cluster.Outcome) bool {
		_, exists := store.Get[*cluster.Config](tx.Snapshot, o.ID)
		return exists
	}
	stack.Outcomes = slices.DeleteFunc(stack.Outcomes, func(o cluster.Outcome) bool { return !exists(o) })
	if stack.Latest().ID != latest {
		stack.Rollout = nil
	}
	if stack.KeptHistory != nil && !slices.ContainsFunc(stack.KeptHistory.Outcomes, exists) {
		stack.KeptHistory = nil
	}

	if len(stack.SavedRestrictions) == 0 { // as it is after a round trip through the store
		stack.SavedRestrictions = nil
	}
	if len(stack.RemovedImages) == 0 {
		stack.RemovedImages = nil
	}

	isRemoved := len(stack.Outcomes) == 0 && !stack.IsProtected
	if isRemoved {
		var images map[string]cluster.TagImage
		if stack.KeepsImages {
			images = stack.RemovedImages
		}

		stack = &cluster.Stack{
			ID:                stack.ID,
			Meta:              stack.Meta,
			StateVersion:      stack.StateVersion,
			LoopbackPorts:     stack.LoopbackPorts,
			SavedRestrictions: stack.SavedRestrictions,
			Former:            stack.Former,
			KeptHistory:       stack.KeptHistory,
			KeepsImages:       stack.KeepsImages,
			RemovedImages:     images,
			Project:           keepProjectOfRemoved(tx.Snapshot, stack),
		}
	}

	isEmpty := isRemoved && !stack.OutlastsRevisions()
	switch old, exists := store.Get[*cluster.Stack](tx.Snapshot, stack.ID); {
	case isEmpty && exists:
		tx.Write(store.Delete(old))
	case isEmpty:
	case !exists:
		tx.Write(store.Create(stack))
	case !reflect.DeepEqual(old, stack):
		tx.Write(store.PutSpec(stack))
	}
}

// LatestNumber returns the number of a stack's latest revision, or 0.
func LatestNumber(snap *store.Snapshot, stack string) int {
	all := snap.Revisions(stack)
	if len(all) == 0 {
		return 0
	}
	return cluster.RevisionNumber(&all[len(all)-1].Spec)
}

// ReadRevision returns the revision in a config. Anybody can give a config the label, so other data is an empty one.
func ReadRevision(c *cluster.Config) cluster.Revision {
	r, _ := cluster.ParseRevision(&c.Spec)
	return r
}

// PortableSpec returns a spec as a revision keeps it. A network that the view hides keeps its ID.
func PortableSpec(view visible.View, snap *store.Snapshot, spec swarm.ServiceSpec) swarm.ServiceSpec {
	return cluster.PortableSpec(spec, func(id string) string {
		if n, ok := visible.Get[*cluster.Network](view, snap, id); ok {
			return n.Spec.Name
		}
		return ""
	})
}

// AsRecorded returns a stored spec in the form that it has in a revision.
func AsRecorded(view visible.View, snap *store.Snapshot, spec swarm.ServiceSpec) swarm.ServiceSpec {
	spec = PortableSpec(view, snap, spec)
	spec.TaskTemplate = cluster.WithShownDefaults(spec.TaskTemplate)
	return spec
}

// HasSpecOf reports whether a revision gives a service this spec. Rotations and an autoscaler's count make no
// difference.
func HasSpecOf(snap *store.Snapshot, r cluster.Revision, spec *swarm.ServiceSpec) bool {
	neutral := func(s *swarm.ServiceSpec) swarm.ServiceSpec {
		s = cluster.CloneSpec(s)
		for _, ref := range FileReferences(s) {
			if latest := ref.Latest(snap); latest.Lineage.MadeBy == cluster.MadeByRotate {
				*ref.Id = latest.ID
			}
		}
		if cluster.Autoscales(s) {
			s.Mode = swarm.ServiceMode{}
		}
		return PortableSpec(visible.Whole(), snap, *s)
	}

	kept, ok := r.Services[spec.Name]
	return ok && control.SameSpec(neutral(&kept), neutral(spec))
}

// keepProjectOfRemoved returns what stays of a removed stack's project: all of it while it has data, or else nothing.
func keepProjectOfRemoved(snap *store.Snapshot, stack *cluster.Stack) cluster.Project {
	hasData := func(f cluster.Folder) bool { return IsTracked(snap, f.Volume) }
	isNeeded := stack.Project.BindsOn != "" || slices.ContainsFunc(stack.Project.Folders, hasData)
	if isNeeded && snap.Preview(stack.ID) == nil {
		return stack.Project
	}
	return cluster.Project{}
}

// IsTracked reports whether the cluster state knows a volume, which it also does while the volume's node is down.
func IsTracked(snap *store.Snapshot, name string) bool {
	return len(slices.Collect(snap.VolumesByName(name))) > 0
}

// FileReference is a spec's reference to a "secret" or a "config".
type FileReference struct {
	Kind, Name string
	Id         *string
}

// FileReferences returns the secrets and configs of a spec. Their IDs point into the spec.
func FileReferences(spec *swarm.ServiceSpec) (all []FileReference) {
	c := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	for _, r := range c.Secrets {
		if r != nil {
			all = append(all, FileReference{"secret", r.SecretName, &r.SecretID})
		}
	}
	for _, r := range c.Configs {
		if r != nil {
			all = append(all, FileReference{"config", r.ConfigName, &r.ConfigID})
		}
	}
	return all
}

// Latest returns the version that has the reference's name now, or the zero value.
func (r FileReference) Latest(snap *store.Snapshot) control.FileVersion {
	if s, ok := snap.SecretByName(r.Name); ok && r.Kind == "secret" {
		return control.FindVersion(snap, s.ID)
	}
	if c, ok := snap.ConfigByName(r.Name); ok && r.Kind == "config" {
		return control.FindVersion(snap, c.ID)
	}
	return control.FileVersion{}
}
