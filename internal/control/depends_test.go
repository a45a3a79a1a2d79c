package control_test

import (
	"testing"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

func TestDependencyCycles(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	create := func(name, on string) error {
		sp := spec("shop_"+name, 1)
		sp.Labels = map[string]string{cluster.LabelStack: "shop", "shoal.depends-on": on}
		_, err := c.CreateService(t.Context(), sp, control.UpdateOptions{})
		return err
	}
	for name, on := range map[string]string{"a": "b:service_healthy", "b": "x,c"} { // dependencies need not exist yet
		if err := create(name, on); err != nil {
			t.Fatal(err)
		}
	}

	before := s.Index()
	for _, tc := range []struct{ name, on, want string }{
		{"c", "a", "dependency cycle: shop_c -> shop_a -> shop_b -> shop_c"},
		{"d", "d", "dependency cycle: shop_d -> shop_d"},
		{"e", "a:happy",
			`invalid label shoal.depends-on=a:happy: the condition "happy" of service a is not one of service_started, service_healthy, service_completed_successfully`},
	} {
		if err := create(tc.name, tc.on); !errdefs.IsInvalidArgument(err) || err.Error() != tc.want {
			t.Errorf("%s on %s: %v", tc.name, tc.on, err)
		}
	}

	b, _ := s.Snapshot().ServiceByName("shop_b")
	sp := b.Clone().(*cluster.Service).Spec
	sp.Labels["shoal.depends-on"] = "a"
	_, err := c.UpdateService(t.Context(), b.ID, b.Version.Index, sp, control.UpdateOptions{})
	if err == nil || err.Error() != "dependency cycle: shop_b -> shop_a -> shop_b" {
		t.Errorf("an update: %v", err)
	}

	if s.Index() != before {
		t.Error("a rejected request changed the store")
	}

	if err := create("c", "x"); err != nil {
		t.Error(err)
	}
}
