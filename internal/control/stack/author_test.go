package stack_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

func (r stackRig) write(c store.Change) {
	r.Helper()
	_, err := r.Store.Update(r.Context(), func(tx *store.Tx) error {
		tx.Write(c)
		return nil
	})
	if err != nil {
		r.Fatal(err)
	}
}

// startAsAnna submits a second revision that has updated db and now runs a migration. It returns its author's account.
func (r stackRig) startAsAnna(via string, grant cluster.Grant) *cluster.Account {
	r.Helper()
	r.submit(part("db", 1), part("web", 1), part("old", 1))

	who := roles.Person{Name: "anna", Via: via, Grants: []cluster.Grant{grant}}
	r.write(store.Create(&cluster.Account{ID: "anna", Grants: who.Grants}))
	endsAt := r.Store.Now().Add(time.Hour)
	r.write(store.Create(&cluster.Session{ID: "1", Name: "anna", Accounts: []string{"anna"}, EndsAt: endsAt}))
	if via == "git" {
		r.write(store.Create(&cluster.Follow{ID: "s", Owner: cluster.FollowOwner{Accounts: []string{"anna"}}}))
	}

	next := stackOf(part("db", 2), part("web", 2, migrating, dependingOn("db")), part("new", 2))
	if _, err := r.stacks.SubmitStack(roles.WithPerson(r.Context(), who), "s", next); err != nil {
		r.Fatal(err)
	}
	r.pass()

	account, _ := store.Get[*cluster.Account](r.Store.Snapshot(), "anna")
	return cluster.ShallowCopy(account)
}

func TestRevokedAuthorsRolloutGoesBack(t *testing.T) {
	remove := func(r stackRig, a *cluster.Account) { r.write(store.Delete(a)) }
	replace := func(r stackRig, a *cluster.Account) {
		remove(r, a)
		r.write(store.Create(&cluster.Account{ID: a.ID, Grants: a.Grants}))
	}
	demoteTo := func(g cluster.Grant) func(stackRig, *cluster.Account) {
		return func(r stackRig, a *cluster.Account) {
			a.Grants = []cluster.Grant{g}
			r.write(store.PutSpec(a))
		}
	}

	for name, tt := range map[string]struct {
		via    string
		grant  cluster.Grant
		revoke func(stackRig, *cluster.Account)
	}{
		"removed":           {"password", "operator:s", remove},
		"created again":     {"password", "operator:s", replace},
		"now a viewer":      {"password", "operator:s", demoteTo("viewer")},
		"no longer admin":   {"password", "admin", demoteTo("operator:s")},
		"Git owner removed": {"git", "operator:s", remove},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				tt.revoke(r, r.startAsAnna(tt.via, tt.grant))
				r.pass()
				r.end("s_web.pre-start.1", 0)

				r.want("s_db.1=1 s_old.1=1 s_web.1=1")
				if o := r.wantHistory("1=live 2=failed").Revisions[1]; !strings.Contains(o.Reason, "anna") {
					r.Errorf("got the reason %q, want the author in it", o.Reason)
				}
			})
		})
	}
}

func TestRevocationWakesTheLeader(t *testing.T) {
	withStacks(t, func(r stackRig) {
		account := r.startAsAnna("password", "operator:s")
		time.AfterFunc(time.Second, func() { r.write(store.Delete(account)) })

		term, cancel := context.WithTimeout(r.Context(), 3*time.Second)
		defer cancel()
		r.stacks.RunRollouts(term, r.Store, slog.New(slog.DiscardHandler))

		if got := cluster.ImageOf(&r.service("s_web").Spec); got != "v:1" {
			r.Errorf("got the image %s, want v:1", got)
		}
	})
}

func TestRolloutOutlastsItsSession(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.startAsAnna("password", "operator:s")
		session, _ := store.Get[*cluster.Session](r.Store.Snapshot(), "1")
		r.write(store.Delete(session))
		r.pass()

		r.end("s_web.pre-start.1", 0)
		r.wantHistory("1=superseded 2=live")
	})
}
