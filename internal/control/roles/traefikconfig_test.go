package roles

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// fenceWithTraefikConfig returns the fence of the stack shop, and the edge's config, which has the label.
func fenceWithTraefikConfig(t *testing.T, key, value string) (fence, *cluster.Config) {
	config := &cluster.Config{}
	config.ID, config.Spec.Name, config.Spec.Labels = "c", "shop_dynamic", map[string]string{key: value}
	config.Spec.Data = []byte("http: {middlewares: {all: {chain: {middlewares: [login@swarm]}}}}")

	s := store.New()
	s.SetProposer(store.NewLocal(s))
	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(config))
		settings := cluster.EdgeSpec{TraefikConfig: config.Spec.Name}
		tx.Write(store.Create(&cluster.Edge{ID: cluster.SingletonID, Spec: settings}))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	return fence{snap: s.Snapshot(), stack: "shop"}, config
}

func TestOperatorsReachTheEdgesConfigOnlyIfItIsShared(t *testing.T) {
	const use = "http.middlewares.m.chain.middlewares=All@File"
	for _, tt := range []struct{ configLabel, label, want string }{
		{"other", use, "lacks the label"},
		{LabelShared, use, ""},
		{LabelShared, "http.middlewares.login.compress=true", "another stack uses"},
		{"other", "http.middlewares.m.retry.attempts=2", ""},
		{"other", "tls.stores.default.defaultgeneratedcert.resolver=x", "all stacks"},
	} {
		f, _ := fenceWithTraefikConfig(t, tt.configLabel, "true")
		key, value, _ := strings.Cut("traefik."+tt.label, "=")
		spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Labels: map[string]string{key: value}}}

		err := f.checkRoutes(&swarm.ServiceSpec{}, spec)
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}

func TestOperatorsCannotChangeTheEdgesConfig(t *testing.T) {
	f, config := fenceWithTraefikConfig(t, cluster.LabelStack, "shop")
	for _, e := range []store.Event{{New: config}, {Old: config, New: config}, {Old: config}} {
		if f.checkRecord(e) == nil {
			t.Errorf("%+v is allowed", e)
		}
	}
}
