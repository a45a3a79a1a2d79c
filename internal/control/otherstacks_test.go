package control_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

func TestBuiltImagesHaveTheStacksLimit(t *testing.T) {
	w := newImageSwarm(t)
	w.want(errorOf(w.store.Update(w.root, func(tx *store.Tx) error {
		for i := range 1000 {
			tx.Write(store.Create(&cluster.Image{ID: fmt.Sprintf("sha256:%064x", i), Stack: "shop"}))
		}
		return nil
	})), "")

	w.wantFailure(errorOf(w.AddImage(w.anna, w.makeFor("one more", "shop"))), "stack shop has 1000 images")
	w.want(errorOf(w.AddImage(withGrant(t, "operator:bank"), w.makeFor("bank's", "bank"))), "")
}

// Two stacks push one unchanged image. The first has given it a tag for each commit.
func TestAnEqualImageOfAnotherStackIsNoObstacle(t *testing.T) {
	w, operator := newPushSwarm(t)
	var id string
	for i := range 64 {
		id = w.push(t, fmt.Sprint("bank/ledger:", i), "same")
	}

	push := control.Push{Name: "swarm.alt/shop/web", Node: "node1id", Image: *w.stored["elsewhere "+id]}
	if err := w.PushImage(operator, push); err != nil {
		t.Errorf("shop's first push: %v", err)
	}
}

// Two stacks deploy the same ./ file.
func TestAnEqualImageStaysOutOfTheOthersActivity(t *testing.T) {
	w := newImageSwarm(t)
	w.want(errorOf(w.AddImage(w.anna, w.makeFor("same", "shop"))), "")
	w.want(errorOf(w.AddImage(withGrant(t, "operator:bank"), w.makeFor("same", "bank", "shop"))), "")

	for img := range store.List[*cluster.Image](w.store.Snapshot()) {
		if name, stack := img.Subject(); !strings.Contains(name, stack) {
			t.Errorf("the alerts of %s would name %s", stack, name)
		}
	}

	entries, err := w.Activity(withGrant(t, "viewer:shop"), cluster.AuditQuery{})
	w.want(err, "")
	for _, e := range entries {
		if e.Object == cluster.KindImage && e.Action != "create" {
			t.Errorf("a viewer of shop reads: %s %s %s", e.Action, e.Object, e.Name)
		}
	}
}

func TestARefusalConfirmsNoGuessOfASecret(t *testing.T) {
	w := newTwoStacks(t)
	spec := swarm.SecretSpec{Annotations: swarm.Annotations{Name: "mail-password"}, Data: []byte("right")}
	w.want(errorOf(w.CreateSecret(w.root, spec)), "")
	stored, _ := w.store.Snapshot().SecretByName(spec.Name)

	operator := withGrant(t, "operator")
	for _, guess := range []string{"wrong", "right"} {
		spec.Data = []byte(guess)
		w.want(errorOf(w.RotateSecret(operator, spec.Name, spec.Data)), "no stack")
		w.want(w.UpdateSecret(operator, spec.Name, stored.Version.Index, spec), "no stack")
	}
}

func TestASilenceCoversNoMoreThanItsAuthorsRole(t *testing.T) {
	w := newTwoStacks(t)
	for grant, want := range map[cluster.Grant]bool{"operator:Bank*": false, "operator": true, "admin": true} {
		id, err := w.CreateSilence(withGrant(t, grant), cluster.SilenceSpec{Stack: "Bank*", For: time.Hour})
		w.want(err, "")

		s, _ := store.Get[*cluster.Silence](w.store.Snapshot(), id)
		alert := &cluster.AlertInfo{Subject: cluster.AlertSubject{Stack: "bank"}}
		if got := s.Covers(alert, w.store.Now()); got != want || !s.CoversStack("Bank2") {
			t.Errorf("the silence of %s covers bank: %t, want %t, and Bank2 in any case", grant, got, want)
		}
	}

	_, err := w.CreateSilence(withGrant(t, "operator:Bank"), cluster.SilenceSpec{Stack: "Bank", For: time.Hour})
	if err == nil {
		t.Error("operator:Bank has found stack bank")
	}
}

func TestAStacksRoutesHaveALimit(t *testing.T) {
	w := newTwoStacks(t)
	large := func(name string, size int) []string {
		return []string{router(name, "rule", "Host(`"+name+".shop.test`)"),
			label("traefik.http.services."+name+".loadbalancer.healthcheck.path", "/"+strings.Repeat("x", size))}
	}

	for _, name := range []string{"a", "b", "c", "d"} {
		w.want(w.deploy(w.anna, "shop_"+name, large(name, 900_000)...), "")
	}
	w.wantFailure(w.deploy(w.anna, "shop_e", large("e", 900_000)...), "an operator can give it 4096")

	w.want(w.deploy(w.root, "shop_e", large("e", 900_000)...), "")
	w.want(w.deploy(w.anna, "shop_e", large("e", 800_000)...), "")
}

func (w *twoStacks) wantFailure(err error, want string) {
	w.t.Helper()
	if !strings.Contains(fmt.Sprint(err), want) {
		w.t.Errorf("got %v, want %q", err, want)
	}
}
