package control_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shoal.dev/shoal/internal/cluster"
)

func (w *twoStacks) wantActivity(reader context.Context, q cluster.AuditQuery, oldestFirst ...string) {
	w.t.Helper()
	entries, err := w.Activity(reader, q)
	w.want(err, "")

	var got []string
	for _, a := range slices.Backward(entries) {
		got = append(got, strings.TrimSpace(fmt.Sprintln(a.Who, a.Action, a.Object, a.Name, a.Detail)))
	}
	if diff := cmp.Diff(oldestFirst, got); diff != "" {
		w.t.Error(diff)
	}
}

func TestActivityNamesEachChangeButNoValues(t *testing.T) {
	w := newTwoStacks(t)
	w.want(w.deploy(w.anna, "shop_web"), "")
	w.want(w.deploy(w.anna, "shop_web", threeReplicas), "")
	w.want(w.deploy(w.root, "shop_web", threeReplicas, nextImage, onContainer(`"Env":["PASSWORD=x"]`)), "")
	w.want(w.rollBack(w.anna, "shop_web"), "")
	w.want(w.deploy(w.anna, "shop_web", threeReplicas, onTask(`"ForceUpdate":1,"Runtime":"container"`)), "")
	w.want(errorOf(w.RotateSecret(w.anna, "shop_own", []byte("x"))), "")
	w.want(w.RemoveService(w.anna, "shop_web"), "")

	w.wantActivity(w.anna, cluster.AuditQuery{},
		"root create network shop_own",
		"anna create service shop_web image hello:1",
		"anna scale service shop_web replicas 1 -> 3",
		"root update service shop_web image hello:1 -> hello:2, Env",
		"anna roll back service shop_web image hello:2 -> hello:1, Env",
		"anna restart service shop_web",
		"anna rotate secret shop_own version 2",
		"anna remove service shop_web")
	w.wantActivity(w.anna, cluster.AuditQuery{Stack: "bank"})
	w.wantActivity(w.root, cluster.AuditQuery{Stack: "bank", Limit: 1}, "root create service bank_web image hello:1")

	page, _ := w.Activity(w.root, cluster.AuditQuery{Who: "Anna", Limit: 5})
	rest := cluster.AuditQuery{Who: "anna", Before: page[4].ID}
	w.wantActivity(w.root, rest, "anna create service shop_web image hello:1")
}
