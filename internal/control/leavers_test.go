package control_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestGroupsMemberGetsHerListByEveryWay(t *testing.T) {
	const name, mail = "kim@example.org", "mail:kim@example.org"
	for way, tc := range map[string]struct {
		name                 string
		hasExpired, hasGrant bool
	}{
		"signed out by name":             {name: name},
		"signed out by address":          {name: mail},
		"expired, by name":               {name: name, hasExpired: true},
		"expired, by address":            {name: mail, hasExpired: true},
		"her own grant removed":          {name: mail, hasGrant: true},
		"expired, her own grant removed": {name: mail, hasExpired: true, hasGrant: true},
	} {
		t.Run(way, func(t *testing.T) {
			w := newLeavers(t)
			session := cluster.Session{Name: name, Accounts: []string{"group:ops"}, OIDC: true}
			change := func() error { return w.EndSessions(w.root, cluster.AccountRequest{Name: tc.name}) }
			if tc.hasGrant {
				w.must(w.changeAccount(mail, "viewer")())
				session.Accounts, change = append(session.Accounts, mail), w.changeAccount(mail)
			}

			id := w.makeCredentials(w.signIn(session, "admin"), "theirs")
			owner := cluster.FollowOwner{Name: name, Accounts: session.Accounts}
			writeChanges(t, w.store, store.Create(&cluster.Follow{ID: "shop", Owner: owner}))
			if stored, _ := store.Get[*cluster.Session](w.store.Snapshot(), "session of "+name); tc.hasExpired {
				writeChanges(t, w.store, store.Delete(stored))
			}

			var unknown []string
			if tc.hasExpired {
				unknown = []string{" [group:ops]"}
			}
			open := []string{
				"shoal swarm join-token --revoke ID [" + id + "]", "shoal console user reset USER [theirs]",
			}
			follows := []string{"shoal stack follow --git URL STACK [shop]"}
			w.wantReport(tc.name, change, nil, slices.Concat(unknown, open, leftByAnAdmin, follows)...)

			if _, goesOn := store.Get[*cluster.Session](w.store.Snapshot(), "session of "+name); goesOn {
				t.Error("her session goes on")
			}
			if err := w.EndSessions(w.root, cluster.AccountRequest{Name: "kym@example.org"}); !errdefs.IsNotFound(err) {
				t.Errorf("got %v for a misspelled name, want that it is not found", err)
			}
		})
	}
}

func TestRemovalListsTheTokensOfTokensThatHaveEnded(t *testing.T) {
	w := newLeavers(t)
	w.signIn(cluster.Session{Name: "ada", Accounts: []string{"ada"}}, "admin")

	addToken := func(id, creator string, lifetime time.Duration) {
		a := &cluster.Account{ID: id, Grants: []cluster.Grant{"admin"}, CreatedBy: creator, CreatorAccount: creator}
		a.ExpiresAt = time.Now().Add(lifetime)
		writeChanges(t, w.store, store.Create(a))
	}
	addToken("token:setup", "ada", -time.Hour)
	addToken("token:a", "token:setup", time.Hour)
	addToken("token:b", "token:removed", time.Hour)
	addToken("token:c", "token:a", time.Hour) // the removal of a lists it

	w.wantReport("ada", w.changeAccount("ada"), nil, slices.Concat([]string{"shoal token rm NAME [a b]"},
		leftByAnAdmin[2:])...)
}

func TestRemovalListsTheTasksInWhichTheyRanCommands(t *testing.T) {
	w := newLeavers(t)
	ci := w.signIn(cluster.Session{Name: "token:ci", Accounts: []string{"token:ci"}, Bearer: true}, "operator:shop")
	start := func(id string, slot int) *cluster.Task {
		task := &cluster.Task{ServiceName: "shop_web"}
		task.ID, task.ServiceID, task.Slot, task.Status.State = id, "web", slot, swarm.TaskStateRunning
		task.Labels = map[string]string{cluster.LabelStack: "shop"}
		task.Spec.ContainerSpec = &swarm.ContainerSpec{Image: "web:1"}
		writeChanges(t, w.store, store.Create(task))
		return task
	}
	for i, id := range []string{"shell", "debugged", "replaced", "forwarded", "others"} {
		start(id, i+1)
	}

	w.must(w.AllowShell(ci, "shell"))
	w.must(w.AllowDebug(ci, "debugged", "busybox"))
	w.must(w.AllowShell(ci, "replaced"))
	w.must(w.AllowForward(ci, "forwarded", 80))
	w.must(w.AllowShell(w.root, "others"))
	replaced, _ := store.Get[*cluster.Task](w.store.Snapshot(), "replaced")
	writeChanges(t, w.store, store.Delete(replaced))
	start("successor", 3)

	w.wantReport("token:ci", func() error { return w.RemoveToken(w.root, "ci") }, nil,
		"shoal service update --force SERVICE [shop_web.1 shop_web.2]")
}

func TestLastAdminCannotLockHerselfOut(t *testing.T) {
	w := newLeavers(t)
	choosePassword := func(name string) {
		a, _ := store.Get[*cluster.Account](w.store.Snapshot(), name)
		a = cluster.ShallowCopy(a)
		a.PasswordHash = "hash"
		writeChanges(t, w.store, store.PutSpec(a))
	}
	anna := w.signIn(cluster.Session{Name: "anna", Accounts: []string{"anna"}}, "admin")
	choosePassword("anna")

	// Neither a token nor an open invitation lets anybody sign in.
	w.signIn(cluster.Session{Name: "token:ci", Accounts: []string{"token:ci"}, Bearer: true}, "admin")
	w.must(w.CreateUser(anna, cluster.AccountRequest{
		Name:       "ben",
		Roles:      []string{"admin"},
		Invitation: cluster.HashToken("ben"),
	}))

	demotion := cluster.AccountRequest{Name: "anna", Roles: []string{"viewer"}}
	for _, err := range []error{w.GrantRoles(anna, demotion), w.RemoveAccount(anna, demotion)} {
		if !strings.Contains(fmt.Sprint(err), "anna is the last admin") {
			t.Errorf("got %v, want a refusal", err)
		}
	}

	choosePassword("ben")
	w.must(w.GrantRoles(anna, demotion))
	w.must(w.RemoveAccount(w.root, cluster.AccountRequest{Name: "ben"})) // the socket needs no account
}
