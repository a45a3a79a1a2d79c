package placement

import (
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestTheSwarmsImageNeedsItsPlatform(t *testing.T) {
	s := plantest.New(t)
	arm := swarm.Platform{OS: "linux", Architecture: "arm64"}
	s.Put(&cluster.Image{ID: "sha256:1", Parts: []cluster.ImagePart{{Platform: arm}}})
	for id, arch := range map[string]string{"amd": "x86_64", "arm": "aarch64"} {
		s.Node(id, func(n *cluster.Node) {
			n.Description.Platform = swarm.Platform{OS: "linux", Architecture: arch}
		})
	}

	svc := s.Service("web", 3, func(s *cluster.Service) {
		s.Spec.TaskTemplate.ContainerSpec.Image = "swarm.alt/web@sha256:1"
	})
	for slot := 1; slot <= 3; slot++ {
		task := &cluster.Task{}
		task.ID, task.ServiceID, task.Slot, task.Spec = s.NewID(), svc.ID, slot, svc.Spec.TaskTemplate
		task.Status.State, task.DesiredState = swarm.TaskStatePending, swarm.TaskStateRunning
		s.Put(task)
	}
	s.Settle(Planner{})

	var nodes []string
	for _, task := range s.Tasks(svc.ID) {
		nodes = append(nodes, task.NodeID)
	}
	if want := []string{"arm", "arm", "arm"}; !slices.Equal(nodes, want) {
		t.Errorf("got tasks on %q, want %q", nodes, want)
	}
}
