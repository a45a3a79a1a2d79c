package bench

import (
	"context"
	"fmt"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"
)

// Kind is how a [Side] runs the measured containers.
type Kind int

const (
	// Orchestrator runs them as the tasks of a swarm, as Shoal and Docker do.
	Orchestrator Kind = iota
	// PlainEngine has only the container routes of the Engine API, as Podman does.
	PlainEngine
	// BareRuntime runs crun by itself, on bundles that were prepared beforehand. That is the floor for any engine.
	BareRuntime
)

// replicaSet is a number of equal containers, spread over a side's hosts.
type replicaSet interface {
	// start returns when all of them run.
	start(ctx context.Context) error
	// remove returns when none is left.
	remove(ctx context.Context) error
}

// serviceReplicas are the tasks of a service.
type serviceReplicas struct {
	tb    *testbed
	name  string
	count int
	kind  containerKind
	id    string // set by start
}

func (s *serviceReplicas) start(ctx context.Context) error {
	spec := replicatedSpec(s.name, uint64(s.count))
	spec.TaskTemplate.ContainerSpec.Mounts = s.kind.mounts
	created, err := s.tb.clients[0].ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec})
	if err != nil {
		return err
	}

	s.id = created.ID
	return s.tb.waitRunning(ctx, 1, s.id, s.count, nil)
}

func (s *serviceReplicas) remove(ctx context.Context) error {
	return s.tb.removeService(ctx, s.id, s.count)
}

// plainReplicas are containers that go through the calls that an agent makes for a task.
type plainReplicas struct {
	tb    *testbed
	count int
	kind  containerKind
}

func (p plainReplicas) start(ctx context.Context) error {
	return p.forEach(func(c *client.Client, name string) error {
		_, err := c.ContainerCreate(ctx, client.ContainerCreateOptions{
			Name:       name,
			Config:     &container.Config{Image: helloImage},
			HostConfig: &container.HostConfig{Mounts: p.kind.mounts},
		})
		if err != nil {
			return err
		}

		_, err = c.ContainerStart(ctx, name, client.ContainerStartOptions{})
		return err
	})
}

func (p plainReplicas) remove(ctx context.Context) error {
	return p.forEach(func(c *client.Client, name string) error {
		if _, err := c.ContainerStop(ctx, name, client.ContainerStopOptions{}); err != nil {
			return err
		}
		return removeContainer(ctx, c, name)
	})
}

func (p plainReplicas) forEach(do func(c *client.Client, name string) error) error {
	return p.tb.spreadReplicas(p.count, func(n int, names []string) error {
		for _, name := range names {
			if err := do(p.tb.clients[n-1], name); err != nil {
				return fmt.Errorf("container %s: %w", name, err)
			}
		}
		return nil
	})
}

// spreadReplicas divides count replicas among the hosts, and calls do for all hosts at once.
func (tb *testbed) spreadReplicas(count int, do func(n int, names []string) error) error {
	var g errgroup.Group
	for host := range tb.clients {
		var names []string
		for i := host; i < count; i += len(tb.clients) {
			names = append(names, fmt.Sprint("replica", i))
		}

		g.Go(func() error { return do(host+1, names) })
	}
	return g.Wait()
}

// newReplicaSet returns count containers that have not started, in the way of the side's [Kind].
func (tb *testbed) newReplicaSet(count int, kind containerKind, run int) replicaSet {
	switch tb.side.Kind {
	case PlainEngine:
		return plainReplicas{tb, count, kind}
	case BareRuntime:
		return bareReplicas{tb, count}
	}

	return &serviceReplicas{
		tb:    tb,
		name:  fmt.Sprint("start-", run),
		count: count,
		kind:  kind,
	}
}
