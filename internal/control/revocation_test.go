package control_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
)

// leavers is a swarm with a console, in which people come and go.
type leavers struct {
	*control.Control
	t     *testing.T
	store *store.Store
	root  context.Context
}

func newLeavers(t *testing.T) *leavers {
	w := &leavers{t: t, root: roles.WithPerson(t.Context(), roles.Admin("root", "socket"))}
	w.Control, w.store = newSwarmWithCA(t)
	w.must(w.ServeConsole(w.root, cluster.ConsoleSpec{Host: "console.test", SelfSigned: true}))
	return w
}

func (w *leavers) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// signIn adds a session and its one account, and returns the context of its requests.
func (w *leavers) signIn(session cluster.Session, role cluster.Grant) context.Context {
	session.ID, session.EndsAt = "session of "+session.Name, time.Now().Add(time.Hour)
	account := &cluster.Account{ID: session.Accounts[0], Grants: []cluster.Grant{role}}
	writeChanges(w.t, w.store, store.Create(account), store.Create(&session))
	return roles.WithPerson(w.t.Context(), roles.PersonOf(w.store.Snapshot(), &session))
}

// makeCredentials makes one credential of each kind with the name, and returns the ID of the join token.
func (w *leavers) makeCredentials(as context.Context, name string) string {
	w.t.Helper()
	hash, viewer := cluster.HashToken(name), []string{"viewer"}
	w.must(w.CreateJoinToken(as, joinTokenRequest("manager", name)))
	w.must(w.CreateUser(as, cluster.AccountRequest{Name: name, Roles: viewer, Invitation: hash}))
	w.must(w.CreateToken(as, cluster.TokenRequest{Name: name, Roles: viewer, SessionID: hash, Lifetime: time.Hour}))
	w.must(w.GrantRoles(as, cluster.AccountRequest{Name: "mail:" + name + "@example.org", Roles: viewer}))
	return cluster.OneTimeToken{Digest: hash}.ID()
}

// listOpen returns the one-time join tokens and the invitations that work.
func (w *leavers) listOpen() (open []string) {
	for _, token := range control.OneTimeTokens(w.store.Snapshot(), time.Now()) {
		open = append(open, token.ID())
	}
	for a := range store.List[*cluster.Account](w.store.Snapshot()) {
		if a.Invitation != "" {
			open = append(open, a.ID)
		}
	}
	return open
}

// wantReport runs a change. It expects the names of what has ended, and the commands and names of what is left.
func (w *leavers) wantReport(name string, change func() error, ended []string, left ...string) shoalapi.Revocation {
	w.t.Helper()
	r, err := w.ReportRevocation(w.root, name, change)
	w.must(err)

	var gotEnded, gotLeft []string
	for _, step := range r.Ended {
		gotEnded = append(gotEnded, step.Names...)
	}
	for _, step := range r.Left {
		command, _, _ := strings.Cut(step.Command, "\n")
		gotLeft = append(gotLeft, fmt.Sprint(command, " ", step.Names))
	}
	if diff := cmp.Diff(ended, gotEnded) + cmp.Diff(left, gotLeft); diff != "" {
		w.t.Errorf("the report on %s (-want +got):\n%s", name, diff)
	}
	return r
}

func (w *leavers) changeAccount(name string, grants ...string) func() error {
	return func() error {
		if len(grants) == 0 {
			return w.RemoveAccount(w.root, cluster.AccountRequest{Name: name})
		}
		return w.GrantRoles(w.root, cluster.AccountRequest{Name: name, Roles: grants})
	}
}

var leftByAnAdmin = []string{
	"shoal token rm NAME [theirs]", "shoal console user rm NAME [mail:theirs@example.org]",
	"shoal swarm join-token --rotate manager []", "shoal swarm rotate-keys []",
}

func TestLosingTheAdminRoleEndsOrListsWhatTheAdminHasMade(t *testing.T) {
	for _, session := range []cluster.Session{
		{Name: "ada", Accounts: []string{"ada"}},
		{Name: "token:ada", Accounts: []string{"token:ada"}, Bearer: true},
		{Name: "ada@example.org", Accounts: []string{"mail:ada@example.org"}, OIDC: true},
		{Name: "ada@example.org", Accounts: []string{"group:ops"}, OIDC: true},
		{Name: "ci:ada (main 7)", Accounts: []string{"ci:ada"}, Bearer: true},
	} {
		for _, grants := range [][]string{nil, {"operator"}} {
			name := session.Accounts[0]
			t.Run(fmt.Sprint(name, grants), func(t *testing.T) {
				w := newLeavers(t)
				ada := w.signIn(session, "admin")
				theirs, others := w.makeCredentials(ada, "theirs"), w.makeCredentials(w.root, "others")

				// Nothing but the credentials names the members of a group once their sessions are gone.
				snap := w.store.Snapshot()
				stored, _ := store.Get[*cluster.Session](snap, "session of "+session.Name)
				account, _ := store.Get[*cluster.Account](snap, name)
				account = cluster.ShallowCopy(account)
				if account.IsPipeline() {
					account.CI = &cluster.CITrust{Issuer: "https://ci.test"}
				}
				writeChanges(t, w.store, store.Delete(stored), store.PutSpec(account))

				w.wantReport(name, w.changeAccount(name, "admin", "viewer"), nil)
				w.wantReport(name, w.changeAccount(name, grants...), []string{theirs, "theirs"}, leftByAnAdmin...)
				if got, want := w.listOpen(), []string{others, "others"}; !slices.Equal(got, want) {
					t.Errorf("got the open keys %v, want %v", got, want)
				}

				// A request that was under way still has the role in its context.
				err := w.CreateJoinToken(ada, joinTokenRequest("manager", "late"))
				wantJoinTokenError(t, err, "no longer signed in")
			})
		}
	}
}

func TestJoinTokenOfAnOlderLeaderEndsByItsCreatorsName(t *testing.T) {
	w := newLeavers(t)
	w.signIn(cluster.Session{Name: "token:ada", Accounts: []string{"token:ada"}, Bearer: true}, "admin")
	stored, _ := store.Get[*cluster.Authority](w.store.Snapshot(), cluster.SingletonID)
	a, later := cluster.ShallowCopy(stored), time.Now().Add(time.Hour)
	a.OneTimeTokens = []cluster.OneTimeToken{
		{Digest: "unused", CreatedBy: "token:ada", ExpiresAt: later},
		{Digest: "used", CreatedBy: "token:ada", ExpiresAt: later, NodeID: "joining"},
		{Digest: "others", CreatedBy: "ada", ExpiresAt: later},
	}
	writeChanges(t, w.store, store.PutSpec(a))

	w.must(w.StopConsole(w.root)) // which removes all tokens

	if got, want := w.listOpen(), []string{"used", "others"}; !slices.Equal(got, want) {
		t.Errorf("got the join tokens %v, want %v", got, want)
	}
}

func TestSignOutOfAGroupsMemberListsWhatSheHolds(t *testing.T) {
	w := newLeavers(t)
	kim := w.signIn(cluster.Session{Name: "kim@example.org", Accounts: []string{"group:ops"}, OIDC: true}, "admin")
	id := w.makeCredentials(kim, "theirs")

	signOut := func() error { return w.EndSessions(w.root, cluster.AccountRequest{Name: "Kim@example.org"}) }
	open := []string{"shoal swarm join-token --revoke ID [" + id + "]", "shoal console user reset USER [theirs]"}
	w.wantReport("Kim@example.org", signOut, nil, slices.Concat(open, leftByAnAdmin)...)
}

func TestRemovalListsOnlyWhatTheRoleCouldRead(t *testing.T) {
	w := newLeavers(t)
	key := &cluster.UnlockKey{ID: cluster.SingletonID, Bytes: []byte("key")}
	writeChanges(t, w.store, store.Create(key), store.Create(&cluster.Variables{Stack: "shop"}))
	for _, stack := range []string{"shop", "bank"} {
		secret := &cluster.Secret{}
		secret.ID, secret.Spec.Name, secret.Spec.Labels = stack, stack+"_key", inStack(stack)
		writeChanges(t, w.store, store.Create(secret))
	}
	for name, role := range map[string]cluster.Grant{"vera": "viewer", "otto": "operator:shop", "ada": "admin"} {
		w.signIn(cluster.Session{Name: name, Accounts: []string{name}}, role)
	}
	follow := &cluster.Follow{ID: "shop", Owner: cluster.FollowOwner{Name: "otto", Accounts: []string{"otto"}}}
	writeChanges(t, w.store, store.Create(follow))

	read, _ := audit.KeyRead(w.store.Snapshot(), roles.Admin("ada", "password"), cluster.KindUnlockKey, "", time.Now())
	w.must(w.RecordEvent(t.Context(), read))

	w.wantReport("vera", w.changeAccount("vera"), nil)
	w.wantReport("otto", w.changeAccount("otto"), []string{"shop"},
		"shoal secret rotate SECRET FILE [shop_key]", "shoal env set -p STACK NAME=VALUE [shop]")
	r := w.wantReport("ada", w.changeAccount("ada", "operator:shop"), nil,
		"shoal swarm join-token --rotate manager []", "shoal swarm unlock-key --rotate []",
		"shoal swarm rotate-keys []", "shoal secret rotate SECRET FILE [bank_key]")

	if got := fmt.Sprint(r.Left[:2]); !strings.Contains(got, "tokens, which they could read") ||
		!strings.Contains(got, "key, which they read on 20") {
		t.Errorf("got %s, want a date for the unlock key alone", got)
	}
	if now, _ := store.Get[*cluster.UnlockKey](w.store.Snapshot(), key.ID); string(now.Bytes) != "key" {
		t.Error("the unlock key was replaced")
	}
}

func TestRepeatedEventsGetFewEntries(t *testing.T) {
	w := newLeavers(t)
	count := func(action string) (n int) {
		for a := range w.store.Snapshot().AuditNewestFirst() {
			if a.Action == action {
				n++
			}
		}
		return n
	}
	read := func(name string, now time.Time) {
		event, _ := audit.KeyRead(w.store.Snapshot(), roles.Admin(name, "socket"), audit.JoinToken, "", now)
		if err := w.RecordEvent(t.Context(), event); err != nil {
			t.Error(err)
		}
	}

	var reads sync.WaitGroup
	for range 20 {
		reads.Go(func() { read("root", time.Now()) })
		w.must(w.RecordEvent(t.Context(), audit.WrongCode("anna", "192.0.2.7", time.Now())))
	}
	reads.Wait()
	if count("read") != 1 || count("refuse") != 10 {
		t.Errorf("got %d reads and %d wrong codes, want 1 and 10", count("read"), count("refuse"))
	}

	read("ada", time.Now())
	read("root", time.Now().Add(25*time.Hour))
	writeChanges(t, w.store, store.PutSpec(w.store.Snapshot().Swarm().Clone())) // as a rotation does
	read("root", time.Now())
	if count("read") != 4 {
		t.Errorf("got %d reads, want further ones for another person, another day and another key", count("read"))
	}
}

func TestGitDeploymentsOfOneOperatorShareTheAuditLog(t *testing.T) {
	w := newLeavers(t)
	w.signIn(cluster.Session{Name: "otto", Accounts: []string{"otto"}}, "operator:shop-*")
	otto := cluster.FollowOwner{Name: "otto", Accounts: []string{"otto"}}

	for want, follows := range map[string][]*cluster.Follow{
		"Git deployments by otto": {{ID: "shop-1", Owner: otto}, {ID: "shop-2", Owner: otto}},
		"Git deployments of bank": {{ID: "bank", Owner: cluster.FollowOwner{Name: "root"}}},
		"previews of blog":        {{ID: "blog--1", PreviewOf: "blog"}, {ID: "blog--2", PreviewOf: "blog"}},
	} {
		for _, f := range follows {
			writeChanges(t, w.store, store.Create(f))
			entry := cluster.Audit{Who: "git:" + f.ID + "@abc1234", Via: "git"}
			w.must(w.RecordEvent(t.Context(), audit.Limited{Entry: entry, Most: 1}))

			entries, err := w.Activity(w.root, cluster.AuditQuery{Limit: 1})
			if err != nil || entries[0].Share != want {
				t.Errorf("%s: got %+v and %v, want the share %q", f.ID, entries[0], err, want)
			}
		}
	}
}

func TestViewerGetsNoStoredValueInARoutesPath(t *testing.T) {
	w := newLeavers(t)
	key := cluster.Variable{VariableID: cluster.VariableID{File: cluster.DotEnv, Name: "KEY"}, Value: "zq7.marked"}
	variables := &cluster.Variables{Stack: "shop", VariableSet: cluster.VariableSet{Variables: []cluster.Variable{key}}}
	enabled := &cluster.Edge{ID: cluster.SingletonID, Enabled: true}
	writeChanges(t, w.store, store.Create(variables), store.Create(enabled))
	web := labeledSpec("shop_web", "shoal.http", "shop.example.org/hook/zq7.marked=80")
	web.Labels[cluster.LabelStack] = "shop"
	w.must(errorOf(w.CreateService(w.root, web, control.UpdateOptions{})))

	paths := map[cluster.Grant]string{"viewer:shop": "/hook/${KEY}", "operator:shop": "/hook/zq7.marked"}
	for role, want := range paths {
		edge, err := w.Edge(roles.WithPerson(t.Context(), roles.Person{Name: "anna", Grants: []cluster.Grant{role}}))
		w.must(err)
		if len(edge.Routes) != 1 || edge.Routes[0].Path != want {
			t.Errorf("as %s: got %+v, want the path %s", role, edge.Routes, want)
		}
	}
}
