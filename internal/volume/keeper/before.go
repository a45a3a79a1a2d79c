package keeper

import (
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
	// lastExecWait is short, because the node's other volumes wait meanwhile.
	lastExecWait = time.Minute
	// beforeErrorBytes is how much of a failed command's standard error is reported.
	beforeErrorBytes = 200
)

// runBefore runs the command that prepares a backup, if there is one and anything still uses the volume.
func (b *backupMaker) runBefore(ctx context.Context, local volume.Info) error {
	if b.orders.Settings.Backup.Before == "" || !b.orders.InUse && b.keeper.findRunning(ctx, local, false) == "" {
		return nil
	}

	ctx, cancel := context.WithTimeoutCause(ctx, beforeTimeout, fmt.Errorf("it took more than %s", beforeTimeout))
	defer cancel()

	id, err := b.findBeforeContainer(ctx, local)
	if err == nil {
		err = b.execBefore(ctx, id)
	}
	if err != nil {
		return fmt.Errorf("the --before command failed: %w", err)
	}

	return nil
}

func (b *backupMaker) findBeforeContainer(ctx context.Context, local volume.Info) (string, error) {
	wanted, byService := b.orders.Settings.Backup.BeforeIn, map[string]string{}
	for _, id := range local.Users {
		c, err := b.keeper.cfg.Engine.Inspect(ctx, id)
		if err != nil || !c.State.Running || c.Config.Labels[labelTaskID] == "" {
			continue
		}

		service, stack := c.Config.Labels[labelServiceName], c.Config.Labels[cluster.LabelStack]
		if wanted == "" || service == wanted || service == stack+"_"+wanted {
			byService[service] = id
		}
	}

	switch services := slices.Sorted(maps.Keys(byService)); {
	case len(services) == 1:
		return byService[services[0]], nil
	case len(services) > 1:
		return "", fmt.Errorf("%s share the volume: choose one with --before-in", strings.Join(services, " and "))
	case wanted != "":
		return "", fmt.Errorf("no task of service %s runs with the volume", wanted)
	}

	return "", errors.New("no task runs with the volume")
}

// waitForLastExec waits for the command of an interrupted backup, since two of them would write the same dump.
func (b *backupMaker) waitForLastExec(ctx context.Context) error {
	deadline := b.keeper.cfg.Now().Add(lastExecWait)
	for b.state.lastExec != "" {
		if last, err := b.keeper.cfg.Engine.InspectExec(ctx, b.state.lastExec); err != nil || !last.Running {
			break
		}
		if b.keeper.cfg.Now().After(deadline) || wait.Sleep(ctx, checkInterval) != nil {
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
