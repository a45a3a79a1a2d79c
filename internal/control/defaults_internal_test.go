package control

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// Clients send a spec back as it was shown to them.
func TestShownDefaultsDoNotPassForTheUsersOwn(t *testing.T) {
	for _, config := range []*swarm.UpdateConfig{nil, {Parallelism: 2}} {
		spec := swarm.ServiceSpec{UpdateConfig: config}
		spec.Labels = map[string]string{
			cluster.LabelCompatMode: "compose",
			"shoal.http":            "shop.example.com:80",
		}

		shown := WithStoredDefaults(spec)
		setAllDefaults(&shown)
		if !cluster.RollsBackByDefault(&shown) || cluster.RollbackOrderOf(&shown) != swarm.UpdateOrderStartFirst {
			t.Errorf("%+v is shown as %+v, want no failure action and no order", config, shown.UpdateConfig)
		}
		if !SameSpec(spec, shown) {
			t.Errorf("%+v counts as changed once it has been shown", config)
		}
	}
}
