package tasklog_test

import (
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/monitor/tasklog"
)

func TestAFollowerGetsNoLineAgainAfterASleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sw := newTestSwarm(t, "n1")
		slept := sw.runTask("a", "n1", "print before; exit 0")
		f := sw.follow(tasklog.LogTarget{Service: "web"}, allLines)
		f.want("before the sleep", "a before")

		e := sw.engines["n1"]
		id, _, err := e.Create(t.Context(), engine.Spec{
			Config: &container.Config{
				Image:  "hello:1",
				Cmd:    []string{"print after; sleep"},
				Labels: map[string]string{"com.docker.swarm.task.id": "b"},
			},
			HostConfig: &container.HostConfig{NetworkMode: "none"},
		})
		if err == nil {
			err = e.MoveFiles(t.Context(), slept, id, engine.MoveOptions{WithLog: true})
		}
		if err == nil {
			err = e.Start(t.Context(), id)
		}
		if err != nil {
			t.Fatal(err)
		}

		sw.write(func(tx *store.Tx) {
			b := &cluster.Task{ServiceName: "web", Resumes: true, Files: cluster.TaskFiles{From: "a"}}
			b.ID, b.ServiceID, b.NodeID, b.Slot, b.DesiredState = "b", "svc", "n1", 1, swarm.TaskStateRunning
			b.Status.State, b.Status.ContainerStatus = swarm.TaskStateRunning, &swarm.ContainerStatus{ContainerID: id}
			tx.Write(store.Create(b))
		})
		f.want("after the sleep", "a before", "b after")
	})
}
