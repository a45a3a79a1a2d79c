package control_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/controltest"
)

func TestARemovedStackListsOnlyTasksThatHaveYetToEnd(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	id := mustCreate(t, c, spec("web", 1))
	for _, state := range []swarm.TaskState{swarm.TaskStateRunning, swarm.TaskStateShutdown} {
		task := &cluster.Task{ServiceName: "web"}
		task.ID, task.ServiceID, task.Status.State = string(state), id, state
		task.Labels = map[string]string{"com.docker.stack.namespace": "shop"}
		_, err := s.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.Create(task)); return nil })
		if err != nil {
			t.Fatal(err)
		}
	}

	expect := func(want int) {
		t.Helper()
		got, err := c.Tasks(t.Context(), map[string][]string{"label": {"com.docker.stack.namespace=shop"}})
		if err != nil || len(got) != want || got[0].ID != "running" {
			t.Errorf("%d tasks (%v), want %d, with the running one", len(got), err, want)
		}
	}

	expect(2)
	if err := c.RemoveService(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	expect(1)
}
