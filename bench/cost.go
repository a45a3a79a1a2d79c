package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"
)

// cost is the time that one side spent on some work.
type cost struct {
	wall    time.Duration
	machine time.Duration // CPU of daemons, shims, runtimes and containers
	daemons time.Duration // the daemons' share of machine
}

func (c cost) plus(o cost) cost {
	return cost{c.wall + o.wall, c.machine + o.machine, c.daemons + o.daemons}
}

// recordCPU records the CPU time of one of n operations that together cost c.
func (r *Report) recordCPU(operation string, c cost, n int) {
	r.record(operation+", CPU of the machine", "ms", ms(c.machine)/float64(n))
	r.record(operation+", CPU of the daemons", "ms", ms(c.daemons)/float64(n))
}

// measureCost runs work and returns its cost.
func (tb *testbed) measureCost(work func() error) (cost, error) {
	before, err := tb.readCPU()
	if err != nil {
		return cost{}, err
	}

	begin := time.Now()
	if err := work(); err != nil {
		return cost{}, err
	}

	wall := time.Since(begin)
	after, err := tb.readCPU()
	return cost{wall, after.machine - before.machine, after.daemons - before.daemons}, err
}

// readCPU returns the side's CPU counters. They leave out the benchmark itself and the other sides' idle daemons,
// which would otherwise be charged to whichever side is slowest.
func (tb *testbed) readCPU() (cost, error) {
	unrelated, err := CPUTime(os.Getpid())
	if err != nil {
		return cost{}, err
	}

	machine, err := machineCPU()
	if err != nil {
		return cost{}, err
	}

	for _, other := range tb.others {
		used, err := other.daemonCPU()
		if err != nil {
			return cost{}, err
		}

		unrelated += used
	}

	daemons, err := tb.daemonCPU()
	return cost{machine: machine - unrelated, daemons: daemons}, err
}

// phaseContainers is the number of containers that go through each phase together.
const phaseContainers = 10

// measurePhases measures each phase of a container's life, and their sum.
func measurePhases(ctx context.Context, tb *testbed, r *Report, _ int) error {
	c := tb.clients[0]
	var ids [phaseContainers]string
	phases := []struct {
		name string
		run  func(i int) error
	}{
		{"create", func(i int) (err error) {
			ids[i], err = createContainer(ctx, c, idleCommand)
			return err
		}},
		{"start", func(i int) error {
			_, err := c.ContainerStart(ctx, ids[i], client.ContainerStartOptions{})
			return err
		}},
		{"stop", func(i int) error {
			_, err := c.ContainerStop(ctx, ids[i], client.ContainerStopOptions{Timeout: new(0)})
			return err
		}},
		{"rm", func(i int) error { return removeContainer(ctx, c, ids[i]) }},
	}

	var life cost
	for _, phase := range phases {
		spent, err := tb.measureCost(func() error {
			for i := range ids {
				if err := phase.run(i); err != nil {
					return fmt.Errorf("%s: %w", phase.name, err)
				}
			}

			return nil
		})
		if err != nil {
			return err
		}

		r.record("container "+phase.name, "ms", ms(spent.wall)/phaseContainers)
		r.recordCPU("container "+phase.name, spent, phaseContainers)
		life = life.plus(spent)
	}

	r.recordCPU("container's life", life, phaseContainers)
	return nil
}

// warmUp runs one container, so that no measurement pays for the first.
func warmUp(ctx context.Context, tb *testbed, _ *Report) error {
	return cycleContainers(ctx, tb, 1, 1)
}

const (
	// probesPerSample is the number of health probes averaged into one value.
	probesPerSample = 15
	// probeCommand writes an empty line to the container's log.
	probeCommand = "echo >/proc/1/fd/1"
	// emptyLineBytes is the size of an empty line in a log stream: a frame header and the newline.
	emptyLineBytes = 8 + 1
)

// containerKind is a variation of the measured container. Its suffix ends the names of its figures.
type containerKind struct {
	suffix string
	mounts []mount.Mount
}

var (
	plainContainer      = containerKind{}
	containerWithMounts = containerKind{" with a tmpfs and a read-only bind", []mount.Mount{
		{Type: mount.TypeTmpfs, Target: "/cache"},
		{
			Type:     mount.TypeBind,
			Source:   "/usr/share/doc",
			Target:   "/doc",
			ReadOnly: true,
		},
	}}
)

func measureProbe(kind containerKind) func(context.Context, *testbed, *Report, int) error {
	return func(ctx context.Context, tb *testbed, r *Report, _ int) error {
		spent, err := kind.measureProbes(ctx, tb)
		if err != nil {
			return err
		}

		r.recordCPU("health probe"+kind.suffix, spent, probesPerSample)
		return nil
	}
}

// measureProbes returns the cost of probesPerSample health probes, which it counts in the container's log.
func (kind containerKind) measureProbes(ctx context.Context, tb *testbed) (_ cost, err error) {
	if tb.side.Kind == BareRuntime {
		return tb.measureBareProbes(ctx)
	}

	c := tb.clients[0]
	config := &container.Config{
		Image: shellImage,
		Cmd:   idleCommand,
		Healthcheck: &container.HealthConfig{
			Test:     []string{"CMD-SHELL", probeCommand},
			Interval: 20 * time.Millisecond,
		},
	}
	created, err := c.ContainerCreate(ctx, client.ContainerCreateOptions{
		Config:     config,
		HostConfig: &container.HostConfig{Mounts: kind.mounts},
	})
	if err != nil {
		return cost{}, err
	}
	defer func() { err = errors.Join(err, removeContainer(ctx, c, created.ID)) }()

	if _, err := c.ContainerStart(ctx, created.ID, client.ContainerStartOptions{}); err != nil {
		return cost{}, err
	}

	log, err := c.ContainerLogs(ctx, created.ID, client.ContainerLogsOptions{ShowStdout: true, Follow: true, Tail: "0"})
	if err != nil {
		return cost{}, err
	}
	defer log.Close()

	waitProbes := func(n int64) error {
		_, err := io.CopyN(io.Discard, log, n*emptyLineBytes)
		return err
	}
	if err := waitProbes(1); err != nil {
		return cost{}, err
	}

	return tb.measureCost(func() error { return waitProbes(probesPerSample) })
}
