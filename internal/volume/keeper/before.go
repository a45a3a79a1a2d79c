package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/volume/restic"
)

const (
	labelServiceName = "com.docker.swarm.service.name"

	beforeTimeout = 4 * time.Hour
	// A scheduled backup whose command fails is tried again after putOffDelay. It counts as failed once that has gone
	// on for beforePatience, or for startingPatience if the task is still starting.
	putOffDelay      = 10 * time.Second
	beforePatience   = 2 * time.Minute
	startingPatience = 30 * time.Minute
	// lastExecWait is short, because the node's other volumes wait meanwhile.
	lastExecWait = time.Minute
	// beforeErrorBytes is how much of a failed command's standard error is reported.
	beforeErrorBytes = 200
)

var (
	errPaused = errors.New("backups are paused: no task uses the volume, so its --before command cannot run")
	errBefore = errors.New("the --before command failed")
	// errPutOff ends an attempt that does not count, because the task may only need a moment.
	errPutOff   = errors.New("the backup is put off")
	errStarting = errors.New("the task has not passed its health check yet")
)

// isPaused reports whether the volume has a --before command and nothing that could run it. What the last command has
// left may be half a dump, so it must not be saved.
func (b *backupMaker) isPaused(ctx context.Context) bool {
	if b.orders.Settings.Backup.Before == "" || !b.orders.Idle {
		return false
	}

	local, _ := b.keeper.findStamped(b.orders) // missing data has no containers
	return b.keeper.findRunning(ctx, local, false) == ""
}

// mayPutOff reports whether a backup that has ended with err should be tried again before that counts as a failure. A
// task that starts, stops or is being replaced cannot dump anything.
func (b *backupMaker) mayPutOff(err error) bool {
	patience := beforePatience
	if errors.Is(err, errStarting) {
		patience = startingPatience
	}
	return errors.Is(err, errBefore) && b.keeper.cfg.Uptime()-b.beforeFailing < patience
}

// runBefore runs the command that prepares a backup, if there is one.
func (b *backupMaker) runBefore(ctx context.Context, local volume.Info) error {
	switch {
	case b.orders.Settings.Backup.Before == "":
		return nil
	case b.isPaused(ctx):
		return errPaused
	}

	ctx, cancel := context.WithTimeoutCause(ctx, beforeTimeout, fmt.Errorf("it took more than %s", beforeTimeout))
	defer cancel()

	b.beforeFailing = cmp.Or(b.beforeFailing, b.keeper.cfg.Uptime())
	id, err := b.findBeforeContainer(ctx, local)
	if err == nil {
		err = b.execBefore(ctx, id)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errBefore, err)
	}

	b.beforeFailing = 0
	return nil
}

func (b *backupMaker) findBeforeContainer(ctx context.Context, local volume.Info) (string, error) {
	wanted, byService := b.orders.Settings.Backup.BeforeIn, map[string]*container.InspectResponse{}
	for _, id := range local.Users {
		c, err := b.keeper.cfg.Engine.Inspect(ctx, id)
		if err != nil || !c.State.Running || c.Config.Labels[labelTaskID] == "" {
			continue
		}
		if c.Config.Labels[cluster.LabelSide] != "" { // it has the service's name, but does not run its program
			continue
		}

		service, stack := c.Config.Labels[labelServiceName], c.Config.Labels[cluster.LabelStack]
		if wanted == "" || service == wanted || service == stack+"_"+wanted {
			byService[service] = c
		}
	}

	switch services := slices.Sorted(maps.Keys(byService)); {
	case len(services) == 1:
		c := byService[services[0]]
		if c.State.Health != nil && c.State.Health.Status == container.Starting {
			return "", errStarting // a database may answer while it is still being filled
		}

		return c.ID, nil
	case len(services) > 1:
		return "", fmt.Errorf("%s share the volume: choose one with --before-in", strings.Join(services, " and "))
	case wanted != "":
		return "", fmt.Errorf("no task of service %s runs with the volume", wanted)
	}

	return "", errors.New("no task runs with the volume")
}

// waitForLastExec waits for the command of an interrupted backup, since two of them would write the same dump.
func (b *backupMaker) waitForLastExec(ctx context.Context) error {
	deadline := b.keeper.cfg.Uptime() + lastExecWait
	for b.state.lastExec != "" {
		if last, err := b.keeper.cfg.Engine.InspectExec(ctx, b.state.lastExec); err != nil || !last.Running {
			break
		}
		if b.keeper.cfg.Uptime() > deadline || wait.Sleep(ctx, checkInterval) != nil {
			return errors.New("it is still running for an earlier backup")
		}
	}

	return nil
}

func (b *backupMaker) execBefore(ctx context.Context, containerID string) (err error) {
	if err := b.waitForLastExec(ctx); err != nil {
		return err
	}

	execs := b.keeper.cfg.Engine
	b.state.lastExec, err = execs.CreateExec(ctx, containerID, container.ExecCreateRequest{
		Cmd:          []string{"/bin/sh", "-ec", b.orders.Settings.Backup.Before},
		AttachStderr: true,
	})
	if err != nil {
		return err
	}

	stderr := &restic.Tail{Limit: beforeErrorBytes}
	open := func() (engine.Streams, error) { return engine.Streams{Stderr: stderr}, nil }
	err = execs.StartExec(ctx, b.state.lastExec, engine.ExecStart{Open: open})
	if err := errors.Join(err, context.Cause(ctx)); err != nil {
		return err
	}

	switch result, err := execs.InspectExec(ctx, b.state.lastExec); {
	case err != nil:
		return err
	case result.Running || result.ExitCode == nil:
		return errors.New("its exit code is unknown")
	case *result.ExitCode != 0:
		return errors.New(strings.TrimSuffix(fmt.Sprintf("exit code %d: %s", *result.ExitCode, stderr), ": "))
	}

	return nil
}
