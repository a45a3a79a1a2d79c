package stack_test

import (
	"maps"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/stack/exposure"
)

var openHook = label(cluster.LabelSignInOpen, "/hook")

func TestExceptionsToTheSignInAreValidated(t *testing.T) {
	w := newEdgeSwarm(t)
	site := label("shoal.http", "admin.shop.test")
	refuse := func(want string, settings ...string) {
		t.Helper()
		w.wantUnchanged(func() error { return w.deploy(w.anna, "shop_admin", settings...) }, want)
	}

	refuse("but no sign-in", site, openHook)
	refuse("would open the whole site", site, signInLabel, label(cluster.LabelSignInOpen, "/"))
	refuse("is not an origin", site, signInLabel, label(cluster.LabelSignInOrigins, "null"))

	w.want(w.deploy(w.anna, "shop_admin", site, label(cluster.LabelSignIn, "false"), openHook), "")
	w.want(w.deploy(w.anna, "shop_admin", site, signInLabel, openHook,
		label(cluster.LabelSignInOrigins, "https://blog.test")), "")
}

func TestRollbackAddsNoExceptionToTheSignIn(t *testing.T) {
	specWith := func(signIn, key, value string) *swarm.ServiceSpec {
		spec := &swarm.ServiceSpec{}
		spec.Name = "web"
		spec.Labels = map[string]string{"shoal.http": "a.test", cluster.LabelSignIn: signIn, key: value}
		return spec
	}

	for key, values := range map[string][2]string{
		cluster.LabelSignInOpen:    {"/hook/a", "/hook"},
		cluster.LabelSignInOrigins: {"", "https://b.test"},
	} {
		narrow, wide := specWith("true", key, values[0]), specWith("true", key, values[1])
		for _, before := range []*swarm.ServiceSpec{wide, specWith("false", key, "")} {
			if exposure.FindWidened(before, narrow)|exposure.FindWidened(before, wide) != 0 {
				t.Errorf("%s: a change from %v counts as wider", key, before.Labels)
			}
		}

		exposure.KeepRestrictions(wide, narrow)
		if !maps.Equal(wide.Labels, narrow.Labels) {
			t.Errorf("a rollback has the labels %v, want %v", wide.Labels, narrow.Labels)
		}
	}
}
