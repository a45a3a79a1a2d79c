package stack_test

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

var signInLabel = label(cluster.LabelSignIn, "true")

func (w *twoStacks) serveConsole() {
	w.put(store.Create(&cluster.Console{Enabled: true, Spec: cluster.ConsoleSpec{Host: "ops.test", Port: 443}}))
}

func (w *twoStacks) setPreviewSignIn(signIn *bool, logins ...string) error {
	rules := previewRules
	rules.SignIn, rules.Logins = signIn, logins
	return w.SetPreviewRules(w.root, "shop", rules)
}

func TestSignInIsRefusedWhereItKeepsNobodyOut(t *testing.T) {
	w := newEdgeSwarm(t)
	site := label("shoal.http", "admin.shop.test")
	refuse := func(want string, settings ...string) {
		t.Helper()
		w.wantUnchanged(func() error { return w.deploy(w.anna, "shop_admin", settings...) }, want)
	}

	refuse("the edge does not serve it", signInLabel)
	refuse("at 9001/tcp, around the login", site, signInLabel, hostPort(9001))
	refuse("give true or false", site, label(cluster.LabelSignIn, ""))
	w.want(w.deploy(w.anna, "shop_tool", label("shoal.http", "tool.shop.test"), signInLabel), "")

	w.put(store.Delete(w.Replica().Edge()))
	refuse("shoal edge enable", site, signInLabel)
}

func TestOlderClientKeepsThePreviewsSignIn(t *testing.T) {
	const login = "kim:$2y$05$aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
	w := newEdgeSwarm(t)
	w.wantUnchanged(func() error { return w.setPreviewSignIn(new(true)) }, "shoal console serve")

	w.serveConsole()
	w.want(w.setPreviewSignIn(new(true)), "")
	w.wantUnchanged(func() error { return w.setPreviewSignIn(nil, login) }, "not both")
	w.want(w.setPreviewSignIn(nil), "")
	if !w.Replica().PreviewRules("shop").RequiresSignIn() {
		t.Error("rules that do not mention the sign-in have lifted it")
	}

	w.want(w.setPreviewSignIn(new(false), login), "")
	if w.Replica().PreviewRules("shop").RequiresSignIn() {
		t.Error("the sign-in stays beside the logins")
	}
}
