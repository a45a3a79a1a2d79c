package stack_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

const shopURL = "git@git.test:acme/shop.git"

var plainSync shoalapi.FollowSync

// newFollowingStacks signs anna in through a group, and gives the secrets content.
func newFollowingStacks(t *testing.T) *twoStacks {
	w := newTwoStacks(t)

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

func (w *twoStacks) follow(who context.Context, stack string, spec cluster.FollowSpec) error {
	return w.Follow(who, stack, shoalapi.FollowRequest{FollowSpec: spec})
}

func TestNewStackFromGitGetsTheSafePolicy(t *testing.T) {
	w := newFollowingStacks(t)
	anna := roles.Person{Name: "anna", Via: "OIDC", Grants: []cluster.Grant{"operator"}}
	operator := roles.WithPerson(t.Context(), anna)
	for _, c := range []struct {
		who   context.Context
		stack string
		r     shoalapi.FollowRequest
		want  bool
	}{
		{w.root, "new", shoalapi.FollowRequest{}, true},
		{w.root, "declined", shoalapi.FollowRequest{SafePolicy: new(false)}, false},
		{w.root, "declined", shoalapi.FollowRequest{}, false}, // a change of its options
		{w.root, "declined", shoalapi.FollowRequest{SafePolicy: new(true)}, true},
		{w.root, "unfenced", shoalapi.FollowRequest{Unfenced: true}, false},
		{w.root, "shop", shoalapi.FollowRequest{}, false},
		{operator, "hers", shoalapi.FollowRequest{}, false},
	} {
		c.r.URL = "https://git.test/" + c.stack
		w.want(w.Follow(c.who, c.stack, c.r), "")
		if _, got := store.Get[*cluster.Policy](w.store.Snapshot(), c.stack); got != c.want {
			t.Errorf("stack %s has a policy: got %t, want %t", c.stack, got, c.want)
		}
	}

	asked := shoalapi.FollowRequest{URL: "https://git.test/hers", SafePolicy: new(true)}
	w.wantFailure(w.Follow(operator, "hers", asked), "admin")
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
		w.wantFailure(w.follow(c.who, c.stack, c.spec), c.want)
	}

	w.want(w.SyncFollow(w.anna, "shop", plainSync), "")
	w.want(w.Unfollow(w.anna, "shop"), "only an admin")
	w.want(w.SyncFollow(w.vera, "bank", plainSync), "may not change stack bank")
	for _, err := range []error{
		w.SyncFollow(w.anna, "bank", plainSync), w.Unfollow(w.anna, "bank"), errorOf(w.Following(w.anna, "bank")),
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
	w.want(w.follow(w.anna, "shop", spec), "")

	session, _ := store.Get[*cluster.Session](w.store.Snapshot(), "s")
	w.put(store.Delete(session))
	w.want(w.SyncFollow(w.root, "shop", plainSync), "")

	group, _ := store.Get[*cluster.Account](w.store.Snapshot(), "group:dev")
	expired := *group
	expired.ExpiresAt = w.store.Now()
	w.put(store.PutSpec(&expired))
	w.wantFailure(w.SyncFollow(w.root, "shop", plainSync), "anna set it up and no longer has the role")

	w.want(w.follow(w.root, "shop", spec), "")
	w.want(w.SyncFollow(w.root, "shop", plainSync), "")
}

func TestFollowingDoesNotReturnWithItsOwnersName(t *testing.T) {
	w := newFollowingStacks(t)
	w.want(w.follow(w.anna, "shop", cluster.FollowSpec{URL: shopURL, Secret: "shop_own"}), "")

	group := cluster.AccountRequest{Name: "group:dev", Roles: []string{"operator:shop"}}
	w.want(w.RemoveAccount(w.root, group), "")
	w.want(w.GrantRoles(w.root, group), "")
	w.setFollowStatus(cluster.FollowStatus{Digest: "of a deploy that was under way"})
	w.wantFailure(w.SyncFollow(w.root, "shop", plainSync), "anna set it up and no longer has the role")
}

func TestAHostKeyStaysPinned(t *testing.T) {
	w := newFollowingStacks(t)
	other := "SHA256:" + strings.Repeat("b", 43)
	w.want(w.follow(w.root, "shop", cluster.FollowSpec{URL: shopURL, Secret: "shop_own"}), "")
	w.setFollowStatus(cluster.FollowStatus{HostKey: "first", Digest: "d"})
	w.want(w.SyncFollow(w.root, "shop", plainSync), "")

	for _, c := range []struct{ url, hostKey, want string }{
		{"ssh://git.test/acme/other.git", "", "first"},
		{shopURL, other, other},
		{"git@elsewhere.test:shop", "", ""},
	} {
		w.want(w.follow(w.root, "shop", cluster.FollowSpec{URL: c.url, Secret: "shop_own", HostKey: c.hostKey}), "")
		if f, _ := w.Following(w.root, "shop"); f.Status != (cluster.FollowStatus{HostKey: c.want}) {
			t.Errorf("%s: got %+v, want only the host key %q", c.url, f.Status, c.want)
		}
	}
}

func TestAViewerGetsNoErrorOfACommit(t *testing.T) {
	w := newFollowingStacks(t)
	w.want(w.follow(w.root, "shop", cluster.FollowSpec{URL: shopURL, Secret: "shop_own"}), "")
	result := cluster.FollowResult{State: cluster.FollowFailed, Error: "hush", Details: "hush"}
	w.setFollowStatus(cluster.FollowStatus{Tried: result, Changed: result, Digest: "hush"})

	viewer := roles.WithPerson(t.Context(), roles.Person{Name: "vic", Grants: []cluster.Grant{"viewer"}})
	f, err := w.Following(viewer, "shop")
	if got := fmt.Sprint(f, err); strings.Contains(got, "hush") || !strings.Contains(got, "failed") {
		t.Errorf("got %s, want the state alone", got)
	}
}

func TestAnOperatorGetsADeployKeyForHerOwnStack(t *testing.T) {
	w := newFollowingStacks(t)
	w.wantFailure(errorOf(w.EnsureDeployKey(w.anna, "bank")), "may not change stack bank")
	w.wantFailure(w.follow(w.anna, "shop", cluster.FollowSpec{URL: shopURL, Unfenced: true}), "only an admin")
	if _, exists := w.store.Snapshot().SecretByName("shop_git_deploy_key"); exists {
		t.Fatal("a refused request has left a key")
	}

	w.want(w.follow(w.anna, "shop", cluster.FollowSpec{URL: shopURL}), "")
	f, _ := w.Following(w.anna, "shop")
	signer, err := ssh.ParsePrivateKey([]byte(w.store.Snapshot().SecretText(f.Spec.Secret)))
	if err != nil {
		t.Fatal(err)
	}

	want := strings.TrimSpace(string(ssh.MarshalAuthorizedKey(signer.PublicKey()))) + " shoal-shop"
	again, err := w.EnsureDeployKey(w.anna, "shop")
	if err != nil || f.DeployKey != want || again.PublicKey != want {
		t.Errorf("got %q, then %v and %v, want %q both times", f.DeployKey, again, err, want)
	}
}

func TestATokenForStatusesMustBeTheStacks(t *testing.T) {
	w := newFollowingStacks(t)
	spec := cluster.FollowSpec{URL: "https://git.test/acme/shop", Report: cluster.Gitea}
	for _, spec.ReportSecret = range []string{"bank_own", "loose"} {
		w.wantFailure(w.follow(w.anna, "shop", spec), "shop has no secret "+spec.ReportSecret)
	}

	w.want(w.follow(w.root, "shop", spec), "")
	w.wantFailure(w.RemoveSecret(w.root, "loose"), "stack unfollow shop")
}

func TestWhatASyncMayAllow(t *testing.T) {
	w := newFollowingStacks(t)
	allow := func(kinds ...string) error { return w.SyncFollow(w.anna, "shop", shoalapi.FollowSync{Allow: kinds}) }

	w.want(w.follow(w.root, "shop", cluster.FollowSpec{URL: shopURL, Secret: "loose"}), "")
	w.wantFailure(allow(shoalapi.AllowSubmodules), `invalid value "submodules" for --allow`)
	w.want(allow("routes", "data"), "")
	if f, _ := w.Following(w.anna, "shop"); f.Status.AllowOnce != "data,routes" || len(f.Spec.Allow) > 0 {
		t.Errorf("got %+v, want both kinds allowed once", f)
	}

	w.want(w.follow(w.root, "shop", cluster.FollowSpec{URL: shopURL, Secret: "loose", Unfenced: true}), "")
	w.want(allow("data"), "requires the admin role")
}

func TestAttemptsOutlastASyncAndTheirLogsAreForOperators(t *testing.T) {
	w := newFollowingStacks(t)
	running := cluster.FollowAttempt{ID: "a", Result: cluster.FollowResult{State: cluster.FollowDeploying, Error: "hush"}}
	for _, stack := range []string{"shop", "bank"} {
		w.put(store.Create(&cluster.Follow{ID: stack, Attempts: []cluster.FollowAttempt{running}}))
	}

	w.want(w.SyncFollow(w.anna, "shop", plainSync), "")
	w.want(errorOf(w.FindAttempt(w.anna, "shop", "a")), "")
	w.wantFailure(errorOf(w.FindAttempt(w.anna, "shop", "b")), "no such deploy attempt")
	w.wantFailure(errorOf(w.FindAttempt(w.anna, "bank", "a")), "follows no repository")

	viewer := roles.WithPerson(t.Context(), roles.Person{Name: "vic", Grants: []cluster.Grant{"viewer"}})
	w.wantFailure(errorOf(w.FindAttempt(viewer, "shop", "")), "require the operator role")
	got := fmt.Sprint(w.Following(viewer, "shop"))
	if strings.Contains(got, "hush") || !strings.Contains(got, "superseded") {
		t.Errorf("got %s, want the superseded attempt without its error", got)
	}
}
