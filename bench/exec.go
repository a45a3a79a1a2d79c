package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// execsPerSample is the number of execs averaged into one value.
const execsPerSample = 10

// measureRemoteExec measures the time to the first byte of an exec in a task's container: on the container's own
// node, and through a manager on another node, which a peer may not support.
func measureRemoteExec(ctx context.Context, tb *testbed, r *Report, run int) error {
	one := uint64(1)
	created, err := tb.clients[0].ServiceCreate(ctx, client.ServiceCreateOptions{Spec: swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: fmt.Sprintf("anywhere%d", run)},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{
			Image:   shellImage,
			Command: []string{"sleep", "1000"},
		}},
		Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &one}},
	}})
	if err != nil {
		return err
	}
	if err := tb.waitRunning(ctx, 1, created.ID, 1, nil); err != nil {
		return err
	}

	filters := make(client.Filters).Add("service", created.ID)
	tasks, err := tb.clients[0].TaskList(ctx, client.TaskListOptions{Filters: filters})
	if err != nil || len(tasks.Items) != 1 {
		return fmt.Errorf("%d tasks: %w", len(tasks.Items), err)
	}

	id := tasks.Items[0].Status.ContainerStatus.ContainerID
	taskHost := -1
	for i, c := range tb.clients {
		info, err := c.Info(ctx, client.InfoOptions{})
		if err != nil {
			return err
		}

		if info.Info.Swarm.NodeID == tasks.Items[0].NodeID {
			taskHost = i
		}
	}

	if taskHost < 0 {
		return fmt.Errorf("no host is node %s", tasks.Items[0].NodeID)
	}

	clients := map[string]*client.Client{
		"on its own node":         tb.clients[taskHost],
		"through another manager": tb.clients[(taskHost+1)%len(tb.clients)],
	}
	for what, c := range clients {
		var sum time.Duration
		for range execsPerSample {
			took, err := timeFirstByte(ctx, c, id)
			if errdefs.IsNotFound(err) {
				sum = 0
				break
			}
			if err != nil {
				return err
			}

			sum += took
		}

		if sum > 0 {
			r.record("exec, first byte, "+what, "ms", ms(sum/execsPerSample))
		}
	}

	return tb.removeService(ctx, created.ID, 1)
}

// timeFirstByte execs echo and returns the time until its first byte arrives.
func timeFirstByte(ctx context.Context, c *client.Client, id string) (time.Duration, error) {
	begin := time.Now()
	ex, err := c.ExecCreate(ctx, id, client.ExecCreateOptions{Cmd: []string{"echo", "x"}, AttachStdout: true})
	if err != nil {
		return 0, err
	}

	s, err := c.ExecAttach(ctx, ex.ID, client.ExecAttachOptions{})
	if err != nil {
		return 0, err
	}
	defer s.Close()

	_, err = s.Reader.ReadByte()
	return time.Since(begin), err
}
