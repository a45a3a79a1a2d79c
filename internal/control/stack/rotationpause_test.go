package stack_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/disaster"
	"shoal.dev/shoal/internal/control/stack/rollout"
)

func pauseForKeyRotation(t *testing.T, records *store.Store) {
	t.Helper()
	_, err := records.Update(t.Context(), func(tx *store.Tx) error {
		disaster.PauseForKeyRotation(tx, records.Now())
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestKeyRotationStopsARollout(t *testing.T) {
	for _, via := range []string{"socket", "password", "git"} {
		t.Run(via, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.startAsAnna(via, "admin")
				pauseForKeyRotation(t, r.Store)
				r.pass()
				r.end("s_web.pre-start.1", 0)

				r.want("s_db.1=1 s_old.1=1 s_web.1=1")
				o := r.wantHistory("1=live 2=failed").Revisions[1]
				if !strings.Contains(o.Reason, "keys were replaced") {
					r.Errorf("got the reason %q, want the rotation in it", o.Reason)
				}
			})
		})
	}
}

func TestOnlyAnAdminResumesGitAfterAKeyRotation(t *testing.T) {
	w := newFollowingStacks(t)
	w.want(w.follow(w.root, "shop", cluster.FollowSpec{URL: shopURL, Secret: "loose", Unfenced: true}), "")
	pauseForKeyRotation(t, w.store)

	w.wantFailure(w.SyncFollow(w.anna, "shop", plainSync), "an admin must check the repository")
	if f, err := w.Following(w.anna, "shop"); err != nil || !strings.Contains(f.Paused, "keys were replaced") {
		t.Errorf("got %+v, %v, want a pause for the rotation", f, err)
	}

	w.want(w.SyncFollow(w.root, "shop", plainSync), "")
	if f, err := w.Following(w.anna, "shop"); err != nil || f.Paused != "" {
		t.Errorf("got %+v, %v, want no pause", f, err)
	}
}

func TestDeployResumesImageUpdatesAfterAKeyRotation(t *testing.T) {
	withStacks(t, func(r stackRig) {
		followingTag := func(spec *swarm.ServiceSpec) { spec.Labels[cluster.LabelImageCheck] = "5m" }
		r.submit(part("web", 1, followingTag))
		pauseForKeyRotation(t, r.Store)
		if got := rollout.DescribeImagePause(r.Store.Snapshot(), "s"); !strings.Contains(got, "keys were replaced") {
			t.Errorf("got the pause %q, want one for the rotation", got)
		}

		r.submit(part("web", 1, followingTag))
		stack, _ := store.Get[*cluster.Stack](r.Store.Snapshot(), "s")
		if stack.PausesImageUpdates || stack.PausedByRotation {
			t.Errorf("got %+v, want no pause after a deploy of the same file", stack)
		}
	})
}
