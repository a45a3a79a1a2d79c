package roles

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestNoShellInAServiceThatASidecarHasJoined(t *testing.T) {
	operator := Person{Name: "anna", Grants: []cluster.Grant{"operator:shop"}}
	inShop := map[string]string{cluster.LabelStack: "shop"}

	for _, label := range cluster.DonorLabels {
		joining := swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Labels: map[string]string{label: "web"}}}
		sidecar := &cluster.Service{}
		sidecar.ID, sidecar.Spec.Name = "s", "shop_agent"
		sidecar.Spec.Labels, sidecar.Spec.TaskTemplate = inShop, joining

		node := &cluster.Node{}
		node.ID, node.Status.State = "n", swarm.NodeStateReady
		leftover := &cluster.Task{ServiceName: "shop_agent"}
		leftover.ID, leftover.NodeID, leftover.Labels, leftover.Spec = "t", node.ID, inShop, joining
		leftover.Status.State = swarm.TaskStateRunning

		for _, record := range []cluster.Object{sidecar, leftover} {
			s := store.New()
			s.SetProposer(store.NewLocal(s))
			_, err := s.Update(t.Context(), func(tx *store.Tx) error {
				tx.Write(store.Create(node.Clone()))
				tx.Write(store.Create(record))
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}

			task := &cluster.Task{ServiceName: "shop_web"}
			task.Labels = inShop
			err = operator.CheckShell(s.Snapshot(), task)
			if err == nil || !strings.Contains(err.Error(), "shop_agent") {
				t.Errorf("%s in a %s: got %v, want a refusal that names shop_agent", label, record.Kind(), err)
			}

			task.ServiceName = "shop_db"
			if err := operator.CheckShell(s.Snapshot(), task); err != nil {
				t.Errorf("%s in a %s: got %v for another service, want a shell", label, record.Kind(), err)
			}
		}
	}
}
