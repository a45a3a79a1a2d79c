package reap_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/reap"
)

func putKeptSecret(s *plantest.Swarm, name, versionOf, keptFor string) {
	secret := &cluster.Secret{}
	secret.ID, secret.Spec.Name, secret.VersionOf = name, name, versionOf
	secret.Spec.Labels = map[string]string{cluster.LabelStack: "shop", cluster.LabelKept: keptFor}
	claim := &cluster.Claim{ID: cluster.ClaimName(cluster.KindSecret, name), Owner: name}
	s.Put(secret, &cluster.SecretData{ID: name}, claim)
}

// listSecretsLater returns the secrets that are left after some hours.
func listSecretsLater(s *plantest.Swarm) (names []string) {
	for range 2 {
		s.Settle(reap.Planner{})
		s.Now = s.Now.Add(time.Hour)
	}
	for data := range store.List[*cluster.SecretData](s.Store.Snapshot()) {
		names = append(names, data.ID)
	}
	return names
}

func TestKeptSecretsGoWithTheLastVolume(t *testing.T) {
	s := plantest.New(t)
	want := func(when string, names ...string) {
		t.Helper()
		if got := listSecretsLater(s); !slices.Equal(got, names) {
			t.Errorf("%s: got the secrets %v, want %v", when, got, names)
		}
	}
	remove := func(o cluster.Object) {
		t.Helper()
		if _, err := s.Store.Update(t.Context(), func(tx *store.Tx) error {
			tx.Write(store.Delete(o))
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}

	owners := []string{cluster.StackOwner("shop")}
	s.Put(&cluster.Volume{ID: "db", Owners: owners}, &cluster.Volume{ID: "files", Owners: owners})
	for _, name := range []string{"git", "key", "used"} {
		putKeptSecret(s, name, "", cluster.KeptForVolumes)
	}
	putKeptSecret(s, "key.v1", "key", cluster.KeptForVolumes)
	putKeptSecret(s, "nfs", "", cluster.KeptForOtherData)
	putKeptSecret(s, "removed.v1", "removed", cluster.KeptForVolumes)
	want("at first", "git", "key", "key.v1", "nfs", "used")

	s.Put(&cluster.Follow{ID: "shop", Spec: cluster.FollowSpec{Secret: "git"}})
	s.Service("web", 0, func(v *cluster.Service) {
		v.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Secrets: []*swarm.SecretReference{{SecretID: "used"}}}
	})
	remove(plantest.Get[*cluster.Volume](s, "db"))
	want("with one volume", "git", "key", "key.v1", "nfs", "used")

	remove(plantest.Get[*cluster.Service](s, "web"))
	remove(plantest.Get[*cluster.Volume](s, "files"))
	want("without volumes", "git", "nfs", "used")
}

func TestKeptSecretsHaveABound(t *testing.T) {
	s := plantest.New(t)
	for i := range 1001 {
		putKeptSecret(s, fmt.Sprint("key-", i), "", cluster.KeptForOtherData)
		s.Now = s.Now.Add(time.Second)
	}

	if got := listSecretsLater(s); len(got) != 1000 || slices.Contains(got, "key-0") {
		t.Errorf("got %d secrets, the first of them %s, want all but the oldest", len(got), got[0])
	}
}
