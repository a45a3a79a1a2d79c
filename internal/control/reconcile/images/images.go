// Package images is the planner for the images that exist only in the swarm. It picks each one's keepers, replaces
// those that are lost or fail, and deletes the record of an image that nothing has used for [cluster.ImageGrace], or
// for [cluster.PushedImageGrace].
//
// A keeper is a node that is to have a whole copy, and a holder one that has reported it. The planner takes a copy
// from a node only when [cluster.ImageCopies] others, all up, have reported theirs.
// See docs/internals/design/images.md.
package images

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/lib/order"
)

// key is the only key, since one pass over the services finds the users of all images.
const key reconcile.Key = "images"

// Planner plans the records of images.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "images" }

// AllKeys returns the only key.
func (Planner) AllKeys(*store.Snapshot) []reconcile.Key { return []reconcile.Key{key} }

// Keys triggers a plan for a change to an image, to a node, or to what uses an image.
func (Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	if snap.Count(cluster.KindImage) == 0 || !affectsImages(snap, e) {
		return nil
	}
	return []reconcile.Key{key}
}

func affectsImages(snap *store.Snapshot, e store.Event) bool {
	switch e.Kind {
	case cluster.KindImage, cluster.KindNode, cluster.KindStack:
		return true
	case cluster.KindConfig, cluster.KindService:
		specChanged := e.Old == nil || e.New == nil || e.Old.GetMeta().Version != e.New.GetMeta().Version
		return specChanged && (mayUseImages(snap, e.Old) || mayUseImages(snap, e.New))
	case cluster.KindTask: // a new task uses what its service does
		old, _ := e.Old.(*cluster.Task)
		t, _ := e.New.(*cluster.Task)
		return old != nil && !old.Ended() && (t == nil || t.Ended()) && usesSwarmImage(snap, &old.Spec)
	}
	return false
}

// mayUseImages spares the changes of other services and configs a plan, which reads them all. o may be nil.
func mayUseImages(snap *store.Snapshot, o cluster.Object) bool {
	switch o := o.(type) {
	case *cluster.Config:
		return o.Spec.Labels[cluster.LabelKeeps] != ""
	case *cluster.Service:
		return usesSwarmImage(snap, &o.Spec.TaskTemplate) ||
			o.PreviousSpec != nil && usesSwarmImage(snap, &o.PreviousSpec.TaskTemplate)
	}
	return false
}

func usesSwarmImage(snap *store.Snapshot, t *swarm.TaskSpec) bool {
	for ref := range cluster.ImageRefs(t) {
		if _, ok := snap.ImageByRef(ref); ok {
			return true
		}
	}
	return false
}

// Plan returns the next change of every image.
func (Planner) Plan(snap *store.Snapshot, _ reconcile.Key, env reconcile.Env) (plan reconcile.Plan) {
	users := snap.ImageUsers()
	awaited := findAwaited(snap, users)
	for old := range store.List[*cluster.Image](snap) {
		img := old.Clone().(*cluster.Image)
		switch {
		case len(users[img.ID]) > 0:
			img.UnusedAt = time.Time{}
		case img.UnusedAt.IsZero():
			img.UnusedAt = env.Now
		}

		if !img.UnusedAt.IsZero() {
			grace := cluster.ImageGrace
			if awaited[img.ID] {
				grace = cluster.PushedImageGrace
			}

			expiry := env.DeletionTime(img.UnusedAt.Add(grace))
			if !env.Now.Before(expiry) {
				plan.Groups = append(plan.Groups, deleteImage(snap, old))
				continue
			}
			plan.ReplanAt = order.Earliest(plan.ReplanAt, expiry)
		}

		plan.ReplanAt = order.Earliest(plan.ReplanAt, placeCopies(snap, img, users[img.ID], env))
		if why := describeChange(old, img); why != "" {
			// Writing the holders too makes a report in between a conflict.
			plan.Groups = append(plan.Groups, store.Group{
				Why:     img.DisplayName() + " " + why,
				Changes: []store.Change{store.PutBoth(img)},
			})
		}
	}

	return plan
}

// describeChange returns how img differs from old, or "".
func describeChange(old, img *cluster.Image) string {
	switch {
	case !slices.Equal(old.Keepers, img.Keepers) || !slices.Equal(old.Holders, img.Holders):
		return "gets other keepers"
	case !slices.Equal(old.Parts, img.Parts) || len(old.Failures) != len(img.Failures):
		return "has a whole copy"
	case old.UnusedAt.Equal(img.UnusedAt):
		return ""
	case img.UnusedAt.IsZero():
		return "is used"
	}
	return "is not used"
}

// deleteImage conflicts with a request that begins to use the image, which clears its UnusedAt.
func deleteImage(snap *store.Snapshot, img *cluster.Image) store.Group {
	changes := []store.Change{store.Delete(img)}
	for _, name := range img.Names {
		claim, ok := store.Get[*cluster.Claim](snap, cluster.ClaimName(cluster.KindImage, name))
		if ok && claim.Owner == img.ID {
			changes = append(changes, store.Delete(claim))
		}
	}

	return store.Group{Why: "nothing uses " + img.DisplayName(), Changes: changes}
}
