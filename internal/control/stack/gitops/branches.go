package gitops

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/previews"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/text"
)

// SyncBranches gives each of the branches that a followed stack's repository has a preview, and a [cluster.Follow]
// that deploys it. It ends those of other branches. A Follow outlasts its preview's time, so only a push brings that back.
func (c *Controller) SyncBranches(ctx context.Context, polled *cluster.Follow, branches []string) error {
	return c.control.InOneGroup(ctx, func(ctx context.Context, d control.Draft) error {
		parent, ok := store.Get[*cluster.Follow](d.State(), polled.ID)
		if !ok || parent.Version != polled.Version {
			return nil
		}

		followed := map[string]bool{}
		d.Put(func(tx *store.Tx) {
			for _, f := range previews.ListBranches(tx.Snapshot, parent.ID) {
				followed[f.Branch()] = true
				if !slices.Contains(branches, f.Branch()) {
					tx.Write(store.Delete(f))
				}
			}
			for _, p := range tx.PreviewsOf(parent.ID) {
				if p.Branch != "" && !slices.Contains(branches, p.Branch) {
					previews.PutPreviewState(tx, p, cluster.PreviewEnding, "")
				}
			}
		})

		var skipped []string
		var reason error
		for _, branch := range branches {
			if followed[branch] {
				continue
			}
			if err := followBranch(ctx, d, parent, branch); err != nil {
				skipped, reason = append(skipped, branch), cmp.Or(reason, err)
			}
		}

		next := cluster.ShallowCopy(parent)
		next.Status.Skipped = ""
		if reason != nil {
			next.Status.Skipped = cluster.AlertText(text.ListSome(skipped, 3) + ": " + reason.Error())
		}
		if next.Status != parent.Status {
			d.Apply(store.PutState(next))
		}
		return ctx.Err()
	})
}

func followBranch(ctx context.Context, d control.Draft, parent *cluster.Follow, branch string) error {
	snap := d.State()
	isTaken := func(name string) bool {
		_, follows := store.Get[*cluster.Follow](snap, cluster.PreviewStack(parent.ID, name))
		p := snap.Preview(cluster.PreviewStack(parent.ID, name))
		return follows || p != nil && p.Branch != branch
	}

	r := shoalapi.PreviewRequest{Parent: parent.ID, WithData: parent.Spec.WithData}
	r.Name = cluster.PreviewNameOf(branch, isTaken(cluster.PreviewNameOf(branch, false)))
	f := parent.ForBranch(r.Name, branch)

	switch err := f.Spec.Normalize(f.ID); {
	case err != nil:
		return err
	case isTaken(r.Name):
		return fmt.Errorf("the name %s is taken: rename the branch", f.ID)
	case snap.Count(cluster.KindFollow) >= control.MaxFollows/2: // the rest is for production
		return fmt.Errorf("the swarm follows %d branches already: delete old ones", control.MaxFollows/2)
	}

	if err := previews.Open(ctx, d, r, branch); err != nil {
		return err
	}
	d.Apply(store.Create(f))
	return nil
}

// checkFollowsPreviews refuses at once what no branch could get.
func checkFollowsPreviews(snap *store.Snapshot, stack string, spec cluster.FollowSpec) error {
	if f, ok := store.Get[*cluster.Follow](snap, stack); snap.Preview(stack) != nil || ok && f.PreviewOf != "" {
		return apierr.Refusal("stack %s is a preview: let its parent follow Git with --previews", stack)
	}
	if spec.Previews == "" {
		return nil
	}
	return previews.CheckAllowed(snap, shoalapi.PreviewRequest{Parent: stack, WithData: spec.WithData})
}
