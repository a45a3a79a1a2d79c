package disaster_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/disaster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

func TestARestoreKeepsTheHostnameOfAnOlderTask(t *testing.T) {
	s := plantest.New(t)
	s.Put(&cluster.Swarm{})
	s.Node("n1")
	s.Service("mq", 1, func(v *cluster.Service) {
		v.Spec.Labels = map[string]string{cluster.LabelCompatMode: "compose"}
	})
	s.Settle(service.Planner{})
	plantest.Change(s, s.Tasks("mq")[0].ID, func(t *cluster.Task) {
		t.NodeID, t.Hostname, t.Status.State = "n1", "", swarm.TaskStateRunning
		t.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: "0123456789abcdef", PID: 7}
	})

	if err := disaster.Rewrite(t.Context(), s.Store, &cluster.Restore{}, cluster.BackupAccess{}); err != nil {
		t.Fatal(err)
	}
	s.Settle(service.Planner{})

	if got, want := s.Tasks("mq")[0].Hostname, "0123456789ab"; got != want {
		t.Errorf("got the host name %q, want %q", got, want)
	}
}
