package manager

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestImagesOfRollbacksAreNotOld(t *testing.T) {
	id := func(name string) string { return digest.FromString(name).String() }
	spec := func(name string) (s swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "app:1@" + id(name)}
		return s
	}

	s := store.New()
	store.NewLocal(s)
	_, err := s.Update(t.Context(), func(tx *store.Tx) (err error) {
		svc, config := &cluster.Service{}, &cluster.Config{}
		svc.ID, svc.Spec, svc.PreviousSpec = "service", spec("current"), new(spec("previous"))

		revision := cluster.Revision{Services: map[string]swarm.ServiceSpec{"web": spec("revision")}}
		config.ID = "config"
		config.Spec, _, err = revision.Config("shop", 1)

		tx.Write(store.Create(svc))
		tx.Write(store.Create(config))
		tx.Write(store.Create(&cluster.Image{ID: id("stored")}))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	named := findNamedImages(s.Snapshot(), "node")
	for _, name := range []string{"current", "previous", "revision", "stored", "old"} {
		if got := named[id(name)]; got == (name == "old") {
			t.Errorf("the %s image is named: %t", name, got)
		}
	}
}
