package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// Parameters of the service, stack and log measurements. They match the project's performance targets.
const (
	otherImage        = "hello:2"
	updateTasks       = 20
	updateParallelism = 5
	updateMonitor     = time.Second
	stackServices     = 50
	stackReplicas     = 2
	logTasks          = 20
	logLines          = 100_000
)

// prepareUpdate pulls the second image on every node and creates the service to update.
func prepareUpdate(ctx context.Context, tb *testbed, _ *Report) error {
	for _, c := range tb.clients {
		if err := pullImage(ctx, c, otherImage); err != nil {
			return err
		}
	}

	spec := replicatedSpec("rolling", updateTasks)
	spec.UpdateConfig = &swarm.UpdateConfig{
		Parallelism: updateParallelism,
		Monitor:     updateMonitor,
		Order:       swarm.UpdateOrderStopFirst,
	}
	res, err := tb.clients[0].ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec})
	if err != nil {
		return err
	}

	return tb.waitRunning(ctx, 1, res.ID, updateTasks, nil)
}

// measureUpdate measures a rolling update, from the request until its status is "completed".
func measureUpdate(ctx context.Context, tb *testbed, r *Report, run int) error {
	c := tb.clients[0]
	s, err := c.ServiceInspect(ctx, "rolling", client.ServiceInspectOptions{})
	if err != nil {
		return err
	}

	spec := s.Service.Spec
	spec.TaskTemplate.ContainerSpec.Image = []string{otherImage, helloImage}[run%2]

	begin := time.Now()
	if _, err := c.ServiceUpdate(ctx, s.Service.ID, client.ServiceUpdateOptions{
		Version: s.Service.Version,
		Spec:    spec,
	}); err != nil {
		return err
	}

	err = poll(ctx, pollInterval(updateTasks), func() error {
		current, err := c.ServiceInspect(ctx, s.Service.ID, client.ServiceInspectOptions{})
		if err != nil {
			return err
		}

		// The previous update's status remains until this one starts.
		st, old := current.Service.UpdateStatus, s.Service.UpdateStatus
		if st == nil || st.State != swarm.UpdateStateCompleted ||
			old != nil && old.StartedAt != nil && st.StartedAt.Equal(*old.StartedAt) {
			return fmt.Errorf("the update is %+v", st)
		}

		return nil
	})
	if err != nil {
		return err
	}

	name := fmt.Sprintf("rolling update of %d tasks, %d at a time, %s monitored",
		updateTasks, updateParallelism, updateMonitor)
	r.record(name, "s", time.Since(begin).Seconds())
	return tb.waitRunning(ctx, 1, s.Service.ID, updateTasks, nil)
}

// measureStack measures the time from starting `docker stack deploy` until all tasks run, and then its removal.
func measureStack(ctx context.Context, tb *testbed, r *Report, _ int) error {
	return tb.measureDeploy(ctx, r, stackReplicas)
}

// measureEmptyStack deploys services without tasks, whose starts would compete with the client for the CPU.
func measureEmptyStack(ctx context.Context, tb *testbed, r *Report, _ int) error {
	return tb.measureDeploy(ctx, r, 0)
}

func (tb *testbed) measureDeploy(ctx context.Context, r *Report, replicas int) error {
	dir, err := os.MkdirTemp("", "bench-stack-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	var file strings.Builder
	file.WriteString("services:\n")
	for i := range stackServices {
		fmt.Fprintf(&file, "  s%02d:\n    image: %s\n    deploy: {replicas: %d}\n", i, helloImage, replicas)
	}

	compose := filepath.Join(dir, "stack.yaml")
	if err := os.WriteFile(compose, []byte(file.String()), 0o644); err != nil {
		return err
	}

	docker := func(args ...string) error {
		cmd := exec.CommandContext(ctx, filepath.Join(tb.lab.Root, "bin", "clients", "docker"), args...)
		cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+tb.host(1).Socket, "DOCKER_CONFIG="+dir)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("docker %s: %w: %s", strings.Join(args, " "), err, out)
		}

		return nil
	}

	deploy, err := tb.measureCost(func() error {
		return docker("stack", "deploy", "--detach", "--compose-file", compose, "bench")
	})
	if err != nil {
		return err
	}

	tasks := stackServices * replicas
	inStack := client.Filters{}.Add("label", "com.docker.stack.namespace=bench")
	rest, err := tb.measureCost(func() error { return tb.waitRunningFiltered(ctx, 1, inStack, tasks, nil) })
	if err != nil {
		return err
	}

	name := fmt.Sprintf("stack deploy of %d services with %d tasks", stackServices, tasks)
	r.record(name+", the client's part", "s", deploy.wall.Seconds())
	if tasks > 0 {
		whole := deploy.plus(rest)
		r.record(name+", until all run", "s", whole.wall.Seconds())
		r.recordCPU("task's start in a stack", whole, tasks)
	}

	removal, err := tb.measureCost(func() error {
		if err := docker("stack", "rm", "bench"); err != nil {
			return err
		}

		return tb.waitNoContainers(ctx, "com.docker.stack.namespace=bench", tasks)
	})
	if err != nil {
		return err
	}

	if tasks > 0 {
		name := fmt.Sprintf("stack rm of %d services with %d tasks", stackServices, tasks)
		r.record(name, "s", removal.wall.Seconds())
		r.recordCPU("task's end in a stack", removal, tasks)
	}

	return poll(ctx, 100*time.Millisecond, func() error {
		filters := client.Filters{}.Add("name", "bench_default")
		left, err := tb.clients[0].NetworkList(ctx, client.NetworkListOptions{Filters: filters})
		if err == nil && len(left.Items) > 0 {
			err = errors.New("the stack's network is still there")
		}

		return err
	})
}

// prepareServiceLogs creates a service and waits until its tasks have written their logs.
func prepareServiceLogs(ctx context.Context, tb *testbed, _ *Report) error {
	spec := replicatedSpec("writing", logTasks)
	script := fmt.Sprintf("yes %s | head -n %d; exec sleep 100000",
		strings.Repeat("x", logLineBytes-1), logLines/logTasks)
	spec.TaskTemplate.ContainerSpec.Image = shellImage
	spec.TaskTemplate.ContainerSpec.Command = []string{"sh", "-c", script}
	res, err := tb.clients[0].ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec})
	if err != nil {
		return err
	}
	if err := tb.waitRunning(ctx, 1, res.ID, logTasks, nil); err != nil {
		return err
	}

	for _, c := range tb.clients {
		filters := client.Filters{}.Add("label", "com.docker.swarm.service.id="+res.ID)
		all, err := c.ContainerList(ctx, client.ContainerListOptions{Filters: filters})
		if err != nil {
			return err
		}

		for _, task := range all.Items {
			err := poll(ctx, 100*time.Millisecond, func() error {
				_, n, err := readLog(ctx, c, task.ID, "all", 0)
				if err == nil && n != logLines/logTasks*logLineBytes {
					err = fmt.Errorf("a task has written %d bytes", n)
				}

				return err
			})
			if err != nil {
				return err
			}
		}
	}

	return nil
}

// logIdleTimeout is the silence after which a log counts as complete. Docker does not always close the stream.
const logIdleTimeout = 5 * time.Second

// measureServiceLogs measures reading a service's log through the API, up to the last line received.
func measureServiceLogs(ctx context.Context, tb *testbed, r *Report, _ int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	begin := time.Now()
	body, err := tb.clients[0].ServiceLogs(ctx, "writing", client.ServiceLogsOptions{ShowStdout: true})
	if err != nil {
		return err
	}
	defer body.Close()

	lines := lineCounter{idle: time.AfterFunc(logIdleTimeout, cancel)}
	if _, err := stdcopy.StdCopy(&lines, &lines, body); err != nil && ctx.Err() == nil {
		return err
	}
	if lines.count == 0 {
		return errors.New("the log has no lines")
	}

	name := fmt.Sprintf("service logs of %d tasks, %d lines", logTasks, logLines)
	r.record(name, "1000 lines/s", float64(lines.count)/1000/lines.last.Sub(begin).Seconds())
	r.record(name+": that came", "", float64(lines.count))
	return nil
}

// lineCounter is a writer that counts lines.
type lineCounter struct {
	count int
	last  time.Time   // time of the latest write
	idle  *time.Timer // fires after logIdleTimeout without a write
}

func (c *lineCounter) Write(p []byte) (int, error) {
	c.count += bytes.Count(p, []byte{'\n'})
	c.last = time.Now()
	c.idle.Reset(logIdleTimeout)
	return len(p), nil
}
