package manager

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/usage"
)

func TestNodeReportsOnlyForItself(t *testing.T) {
	node, svc, task := &cluster.Node{}, &cluster.Service{}, &cluster.Task{}
	node.ID, node.Description.Hostname = "n", "node1"
	svc.ID, svc.Spec.Name = "s", "web"
	task.ID, task.ServiceID, task.NodeID = "t", "s", "n"

	s := store.New()
	store.NewLocal(s)
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(svc))
		tx.Write(store.Create(task))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	now := time.Now()
	claimed := usage.Subject{ServiceID: "s", Slot: 2, Node: "another"}
	r := usage.Report{
		Services: map[string]usage.Row{"s": {}, "elsewhere": {}},
		Kills: []usage.Kill{
			{Subject: claimed, At: now},
			{Subject: claimed, At: now.Add(time.Hour)},
			{Subject: usage.Subject{ServiceID: "unknown"}, At: now},
		},
	}
	restrictReport(&r, s.Snapshot(), node, now)

	if _, ok := r.Services["s"]; !ok || len(r.Services) != 1 {
		t.Errorf("services %v", r.Services)
	}
	if len(r.Kills) != 1 || r.Kills[0].Name != "web.2" || r.Kills[0].Node != "node1" {
		t.Errorf("kills %+v", r.Kills)
	}
}
