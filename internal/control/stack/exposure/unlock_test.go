package exposure

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestAnUnlockOpensOnlyWhatItIsUsedFor(t *testing.T) {
	m := newMockSwarm(t)
	const closed, withException = "web" + host + login, "web" + host + login + exception + "Method(`OPTIONS`)"
	m.deploy(closed)

	writes, out, err := Unlock(m.store.Snapshot(), "s", []cluster.Unlock{{Address: "a.test"}})
	if err != nil || len(out.Waiting) != 1 {
		t.Fatalf("got %+v and %v, want an address that waits", out, err)
	}
	m.write(m.store, writes...)

	for _, step := range [][2]string{
		{withException, "unlocked a.test"},
		{"web" + host + exception + "Method(`OPTIONS`)", "refused a.test"},
		{closed, ""},
		{withException, "refused a.test"}, // an older file
	} {
		if got := m.deploy(step[0]); got != step[1] {
			t.Errorf("%s: got %q, want %q", step[0], got, step[1])
		}
	}
}

func TestAnUnusedUnlockEnds(t *testing.T) {
	const closed = "web" + site + signIn
	account := func(m mockSwarm) *cluster.Account {
		a, _ := store.Get[*cluster.Account](m.store.Snapshot(), "op")
		return cluster.ShallowCopy(a)
	}
	judge := func(m mockSwarm, c Change) {
		c.Before, c.After, c.Holder = m.store.Snapshot(), m.store.Snapshot(), "s"
		m.write(m.store, Judge(c).Writes...)
	}

	for _, c := range []struct {
		name  string
		event func(mockSwarm)
		want  string
	}{
		{"another service's update", func(m mockSwarm) { judge(m, Change{Services: []string{"db"}}) },
			"unlocked a.test"},
		{"its own service's", func(m mockSwarm) { m.deploy(closed) }, "refused a.test"},
		{"a deploy", func(m mockSwarm) { judge(m, Change{IsFromFiles: true}) }, "refused a.test"},
		{"its author's removal", func(m mockSwarm) { m.write(m.store, store.Delete(account(m))) }, "refused a.test"},
		{"its author's other role", func(m mockSwarm) {
			a := account(m)
			a.Grants = []cluster.Grant{"viewer"}
			m.write(m.store, store.PutSpec(a))
		}, "refused a.test"},
	} {
		m := newMockSwarm(t)
		m.deploy(closed)
		m.write(m.store, store.Create(&cluster.Account{ID: "op", Grants: []cluster.Grant{"operator:s"}}))
		writes, _, err := Unlock(m.store.Snapshot(), "s", []cluster.Unlock{{Address: "a.test"}}, "op")
		if err != nil {
			t.Fatal(err)
		}
		m.write(m.store, writes...)

		c.event(m)
		if got := m.deploy("web" + site); got != c.want {
			t.Errorf("after %s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestAnUnlockDoesNotWaitForALaterCheck(t *testing.T) {
	m := newMockSwarm(t)
	m.deploy("web" + site)
	writes, _, err := Unlock(m.store.Snapshot(), "s", []cluster.Unlock{{Address: "a.test"}})
	if err != nil {
		t.Fatal(err)
	}

	m.write(m.store, writes...)
	m.deploy("web" + site + signIn)
	if got := m.deploy("web" + site); got != "refused a.test" {
		t.Errorf("got %q, want a refusal", got)
	}
}

func TestOnlyAnAdminOpensABindAddressOrAnotherStacksLock(t *testing.T) {
	m := newMockSwarm(t)
	m.deploy("db 1:1" + local + "; web" + site + signIn + "; adm shoal.http=b.test" + signIn)
	m.deploy("")

	for _, c := range []struct{ stack, services, address, want string }{
		{"s", "db 1:1", "1/tcp", "refused 1/tcp"},
		{"t", "blog" + site + " " + cluster.LabelStack + "=t", "a.test", "refused a.test"},
		{"s", "adm shoal.http=b.test", "b.test", "unlocked b.test"},
	} {
		unlocked := []cluster.Unlock{{Address: c.address}}
		_, _, err := Unlock(m.store.Snapshot(), c.stack, unlocked)

		change := Change{Before: m.store.Snapshot(), Holder: c.stack, Unlocked: unlocked}
		change.MayReturn = func(string) bool { return true }
		if got := m.apply(change, specsOf(c.services)); got != c.want ||
			(err != nil) != strings.HasPrefix(got, "refused") {
			t.Errorf("%s: got %q and %v, want %q", c.services, got, err, c.want)
		}
	}
}
