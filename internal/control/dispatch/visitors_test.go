package dispatch_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
)

func TestEdgesLearnWhoMayPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		w.update(func(tx *store.Tx) {
			n, _ := store.Get[*cluster.Node](tx.Snapshot, "n1")
			n = cluster.ShallowCopy(n)
			n.Level = cluster.Level
			tx.Write(store.PutBoth(n))
		})

		site := &cluster.Service{}
		site.ID, site.Spec.Name = "site", "shop_web"
		site.Spec.Labels = map[string]string{"shoal.http": "a.test", cluster.LabelStack: "shop"}
		w.create(site, &cluster.Edge{Enabled: true, Spec: cluster.EdgeSpec{Constraints: []string{"node.id==n1"}}},
			&cluster.Console{Enabled: true, Spec: cluster.ConsoleSpec{Host: "ops.test", Port: 443}})

		for name, grant := range map[string]cluster.Grant{"anna": "operator:shop", "vera": "visitor", "bob": "viewer:blog"} {
			w.create(&cluster.Account{ID: name, Grants: []cluster.Grant{grant}},
				&cluster.Session{ID: name, Name: name, Accounts: []string{name}, SiteKey: "key"})
		}
		anna := []string{"anna"}
		w.create(&cluster.Session{ID: "token", Name: "token", Accounts: anna, Bearer: true},
			&cluster.Session{ID: "code", Name: "code", Accounts: anna, Code: true},
			&cluster.Session{ID: "old", Name: "old", Accounts: anna})

		edge, err := openSession(t, w.dial(w.startLeader(), "n1"), protocol.SessionRequest{Level: cluster.Level})
		if err != nil {
			t.Fatal(err)
		}

		var config *httproute.Config
		want := func(want string) {
			t.Helper()
			config, err = edge.next().ResolveEdge(config)
			if err != nil {
				t.Fatal(err)
			}

			var visitors []string
			for _, v := range config.Visitors {
				visitors = append(visitors, fmt.Sprint(v.Name, v.Visits, v.Operates))
			}
			slices.Sort(visitors)
			if got := fmt.Sprint(visitors); got != want {
				t.Errorf("got the visitors %s, want %s", got, want)
			}
		}
		want("[]") // an edge that needs no keys gets none

		w.create(&cluster.Maintenance{ID: "shop", IsOn: true})
		want("[anna[] [shop] token[] [shop]]")

		w.update(func(tx *store.Tx) {
			s, _ := store.Get[*cluster.Service](tx.Snapshot, "site")
			s = s.Clone().(*cluster.Service)
			s.Spec.Labels[cluster.LabelSignIn] = "true"
			tx.Write(store.PutSpec(s))
		})
		want("[anna[shop] [shop] token[shop] [shop] vera[shop] []]")

		w.update(func(tx *store.Tx) {
			s, _ := store.Get[*cluster.Session](tx.Snapshot, "vera")
			tx.Write(store.Delete(s))
		})
		want("[anna[shop] [shop] token[shop] [shop]]")

		w.update(func(tx *store.Tx) {
			a, _ := store.Get[*cluster.Account](tx.Snapshot, "anna")
			a = cluster.ShallowCopy(a)
			a.Grants = []cluster.Grant{"viewer:shop"}
			tx.Write(store.PutSpec(a))
		})
		want("[anna[shop] [] token[shop] []]")
	})
}
