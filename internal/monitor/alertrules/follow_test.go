package alertrules

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestStackFollow(t *testing.T) {
	f := newFixture(t)
	f.Put(&cluster.Follow{ID: "shop"})
	change := func(edit func(*cluster.Follow)) { plantest.Change(f.Swarm, "shop", edit) }
	f.expect()

	change(func(s *cluster.Follow) { s.Status.Unreachable, s.Status.UnreachableSince = "refused", f.Now })
	f.expect()
	f.pass(gitPatience)
	f.expect("stack-follow: cannot read its repository: refused")

	tried := cluster.FollowResult{Commit: cluster.Commit{ID: "0123456789"}, State: cluster.FollowFailed, Error: "why"}
	change(func(s *cluster.Follow) { s.Status = cluster.FollowStatus{Tried: tried} })
	f.expect("stack-follow: has failed with commit 0123456: why")

	// The next commit may share the failure, so its start must not end the alert.
	next := &cluster.Follow{Status: cluster.FollowStatus{Tried: cluster.FollowResult{State: cluster.FollowDeploying}}}
	if _, v := stackFollow(NewWorld(f.Store.Snapshot(), f.Now, f.signals), next); v.Known() {
		t.Errorf("during a deploy: got %+v, want no verdict", v)
	}

	change(func(s *cluster.Follow) { s.Owner = cluster.FollowOwner{Name: "anna", Accounts: []string{"anna"}} })
	f.expect("stack-follow: has stopped deploying from Git: anna set it up")
}
