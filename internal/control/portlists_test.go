package control_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/reach"
)

func TestAnOpenDatabaseGetsAWarning(t *testing.T) {
	for _, tt := range []struct {
		addr, label, value string
		want               bool
	}{
		{"203.0.113.1", "a", "b", true},
		{"172.31.0.1", "a", "b", true}, // a cloud may forward a public address to it
		{"172.31.0.1", cluster.LabelPublishAddress, "100.64.0.0/10", false},
		{"203.0.113.1", cluster.LabelPublishFrom + ".5432", "private", false},
		{"203.0.113.1", cluster.LabelPublishFrom, "any", false},
		{"203.0.113.1", cluster.LabelPublishAddress, "127.0.0.1", false},
	} {
		w := newPolicySwarm(t)
		n, _ := store.Get[*cluster.Node](w.store.Snapshot(), "node1id")
		n = cluster.ShallowCopy(n)
		n.Addrs = []netip.Addr{netip.MustParseAddr(tt.addr)}
		w.put(store.PutBoth(n))

		db := spec("db", 1, port(5432, 5432))
		db.Labels = map[string]string{tt.label: tt.value}
		created, err := w.CreateService(w.root, db, control.UpdateOptions{})
		if err != nil || strings.Contains(fmt.Sprint(created.Warnings), "PostgreSQL's port") != tt.want {
			t.Errorf("%+v: got %v, %v", tt, created, err)
		}
	}
}

func TestAClientWithoutListsOpensNoListener(t *testing.T) {
	w := newPolicySwarm(t)
	for _, step := range [][2]reach.Sources{{"Private", "private"}, {"", "private"}, {"any", reach.Anyone}} {
		asked, want := step[0], step[1]
		w.want(w.ServeConsole(w.root, cluster.ConsoleSpec{Host: "console.test", SelfSigned: true, From: asked}), "")
		if got := w.store.Snapshot().Console().Spec.From; got != want {
			t.Errorf("after %q: got %s, want %s", string(asked), got, want)
		}
	}
}
