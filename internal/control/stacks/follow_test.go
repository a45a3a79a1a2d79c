package stacks_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

const shopURL = "git@git.test:acme/shop.git"

// newFollowingStacks signs anna in through a group, and gives the secrets content.
func newFollowingStacks(t *testing.T) *twoStacks {
	w := newTwoStacks(t)
	w.finishUpgrade()

	grants := []cluster.Grant{"operator:shop"}
	w.anna = roles.WithPerson(t.Context(), roles.Person{Name: "anna", Via: "OIDC", Grants: grants})
	w.put(store.Create(&cluster.Account{ID: "group:dev", Grants: grants}))
	w.put(store.Create(&cluster.Session{ID: "s", Name: "anna", OIDC: true, Accounts: []string{"group:dev"}}))
	for _, id := range []string{"shop_own", "bank_own", "loose"} {
		w.put(store.Create(&cluster.SecretData{ID: id, Data: []byte("key")}))
	}
	return w
}

func (w *twoStacks) wantFailure(err error, want string) {
	w.t.Helper()
	if !strings.Contains(fmt.Sprint(err), want) {
		w.t.Errorf("got %v, want %q", err, want)
	}
}

func (w *twoStacks) setFollowStatus(status cluster.FollowStatus) {
	f, _ := store.Get[*cluster.Follow](w.store.Snapshot(), "shop")
	f = cluster.ShallowCopy(f)
	f.Status = status
	w.put(store.PutState(f))
}

func TestWhoMayFollowWithWhat(t *testing.T) {
	w := newFollowingStacks(t)
	for _, c := range []struct {
		who   context.Context
		stack string
		spec  cluster.FollowSpec
		want  string
	}{
		{w.anna, "bank", cluster.FollowSpec{Secret: "bank_own"}, "may not change stack bank"},
		{w.anna, "shop", cluster.FollowSpec{Secret: "missing"}, "shop has no secret missing"},
		{w.anna, "shop", cluster.FollowSpec{Secret: "bank_own"}, "shop has no secret bank_own"},
		{w.anna, "shop", cluster.FollowSpec{Secret: "shop_own", HookSecret: "bank_own"}, "shop has no secret bank_own"},
		{w.anna, "shop", cluster.FollowSpec{Secret: "loose"}, "shop has no secret loose"},
		{w.root, "shop", cluster.FollowSpec{Secret: "bank_own"}, "shop has no secret bank_own"},
		{w.anna, "shop", cluster.FollowSpec{Secret: "shop_own", Unfenced: true}, "only an admin"},
		{w.anna, "shop", cluster.FollowSpec{Secret: "shop_own"}, "<nil>"},
		{w.root, "shop", cluster.FollowSpec{Secret: "loose", Unfenced: true}, "<nil>"},
		{w.anna, "shop", cluster.FollowSpec{Secret: "shop_own"}, "only an admin"},
		{w.root, "bank", cluster.FollowSpec{Secret: "bank_own"}, "<nil>"},
	} {
		c.spec.URL = shopURL
		w.wantFailure(w.Follow(c.who, c.stack, c.spec), c.want)
	}

	w.want(w.SyncFollow(w.anna, "shop"), "")
	w.want(w.Unfollow(w.anna, "shop"), "only an admin")
	w.want(w.SyncFollow(w.vera, "bank"), "may not change stack bank")
	for _, err := range []error{
		w.SyncFollow(w.anna, "bank"), w.Unfollow(w.anna, "bank"), errorOf(w.Following(w.anna, "bank")),
	} {
		w.wantFailure(err, "stack bank follows no repository")
	}
	if all, _ := w.Follows(w.anna); len(all) != 1 {
		t.Errorf("anna sees %+v, want her stack alone", all)
	}

	w.wantFailure(w.RemoveSecret(w.root, "loose"), "stack unfollow shop")
	w.want(w.Unfollow(w.root, "shop"), "")

	entries, _ := w.Activity(w.root, cluster.AuditQuery{Stack: "shop", Limit: 3})
	got := ""
	for _, e := range entries {
		got += fmt.Sprintln(e.Who, e.Action, strings.TrimSuffix(e.Detail, shopURL))
	}
	if want := "root unfollow \nanna sync \nroot follow unfenced, \n"; got != want {
		t.Errorf("got the activity %q, want %q", got, want)
	}
}

func TestFollowingStopsWithItsOwnersRole(t *testing.T) {
	w := newFollowingStacks(t)
	spec := cluster.FollowSpec{URL: shopURL, Secret: "shop_own"}
	w.want(w.Follow(w.anna, "shop", spec), "")

	session, _ := store.Get[*cluster.Session](w.store.Snapshot(), "s")
	w.put(store.Delete(session))
	w.want(w.SyncFollow(w.root, "shop"), "")

	group, _ := store.Get[*cluster.Account](w.store.Snapshot(), "group:dev")
	expired := *group
	expired.ExpiresAt = w.store.Now()
	w.put(store.PutSpec(&expired))
	w.wantFailure(w.SyncFollow(w.root, "shop"), "anna set it up and no longer has the role")

	w.want(w.Follow(w.root, "shop", spec), "")
	w.want(w.SyncFollow(w.root, "shop"), "")
}

func TestFollowingDoesNotReturnWithItsOwnersName(t *testing.T) {
	w := newFollowingStacks(t)
	w.want(w.Follow(w.anna, "shop", cluster.FollowSpec{URL: shopURL, Secret: "shop_own"}), "")

	group := cluster.AccountRequest{Name: "group:dev", Roles: []string{"operator:shop"}}
	w.want(w.RemoveAccount(w.root, group), "")
	w.want(w.GrantRoles(w.root, group), "")
	w.setFollowStatus(cluster.FollowStatus{Digest: "of a deploy that was under way"})
	w.wantFailure(w.SyncFollow(w.root, "shop"), "anna set it up and no longer has the role")
}

func TestAHostKeyStaysPinned(t *testing.T) {
	w := newFollowingStacks(t)
	other := "SHA256:" + strings.Repeat("b", 43)
	w.want(w.Follow(w.root, "shop", cluster.FollowSpec{URL: shopURL, Secret: "shop_own"}), "")
	w.setFollowStatus(cluster.FollowStatus{HostKey: "first", Digest: "d"})
	w.want(w.SyncFollow(w.root, "shop"), "")

	for _, c := range []struct{ url, hostKey, want string }{
		{"ssh://git.test/acme/other.git", "", "first"},
		{shopURL, other, other},
		{"git@elsewhere.test:shop", "", ""},
	} {
		w.want(w.Follow(w.root, "shop", cluster.FollowSpec{URL: c.url, Secret: "shop_own", HostKey: c.hostKey}), "")
		if f, _ := w.Following(w.root, "shop"); f.Status != (cluster.FollowStatus{HostKey: c.want}) {
			t.Errorf("%s: got %+v, want only the host key %q", c.url, f.Status, c.want)
		}
	}
}

func TestAViewerGetsNoErrorOfACommit(t *testing.T) {
	w := newFollowingStacks(t)
	w.want(w.Follow(w.root, "shop", cluster.FollowSpec{URL: shopURL, Secret: "shop_own"}), "")
	result := cluster.FollowResult{State: cluster.FollowFailed, Error: "hush", Details: "hush"}
	w.setFollowStatus(cluster.FollowStatus{Tried: result, Changed: result, Digest: "hush"})

	viewer := roles.WithPerson(t.Context(), roles.Person{Name: "vic", Grants: []cluster.Grant{"viewer"}})
	f, err := w.Following(viewer, "shop")
	if got := fmt.Sprint(f, err); strings.Contains(got, "hush") || !strings.Contains(got, "failed") {
		t.Errorf("got %s, want the state alone", got)
	}
}
