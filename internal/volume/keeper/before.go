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
func (r *role) runBefore(ctx context.Context, local volume.Info) error {
	if r.Settings.Backup.Before == "" || !r.InUse && r.findRunning(local, false) == "" {
		return nil
	}

	ctx, cancel := context.WithTimeoutCause(ctx, beforeTimeout, fmt.Errorf("it took more than %s", beforeTimeout))
	defer cancel()

	id, err := r.findBeforeContainer(ctx, local)
	if err == nil {
		err = r.execBefore(ctx, id)
	}
	if err != nil {
		return fmt.Errorf("the --before command failed: %w", err)
	}

	return nil
}

func (r *role) findBeforeContainer(ctx context.Context, local volume.Info) (string, error) {
	wanted, byService := r.Settings.Backup.BeforeIn, map[string]string{}
	for _, id := range local.Users {
		c, err := r.keeper.cfg.Engine.Inspect(ctx, id)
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
func (r *role) waitForLastExec(ctx context.Context) error {
	deadline := r.keeper.cfg.Now().Add(lastExecWait)
	for r.lastExec != "" {
		if last, err := r.keeper.cfg.Engine.InspectExec(ctx, r.lastExec); err != nil || !last.Running {
			break
		}
		if r.keeper.cfg.Now().After(deadline) || !sleep(ctx, checkInterval) {
			return errors.New("it is still running for an earlier backup")
		}
	}

	return nil
}

func (r *role) execBefore(ctx context.Context, containerID string) (err error) {
	if err := r.waitForLastExec(ctx); err != nil {
		return err
	}

	execs := r.keeper.cfg.Engine
	r.lastExec, err = execs.CreateExec(ctx, containerID, container.ExecCreateRequest{
		Cmd:          []string{"/bin/sh", "-ec", r.Settings.Backup.Before},
		AttachStderr: true,
	})
	if err != nil {
		return err
	}

	stderr := &restic.Tail{Limit: beforeErrorBytes}
	open := func() (engine.Streams, error) { return engine.Streams{Stderr: stderr}, nil }
	err = execs.StartExec(ctx, r.lastExec, engine.ExecStart{Open: open})
	if err := errors.Join(err, context.Cause(ctx)); err != nil {
		return err
	}

	switch result, err := execs.InspectExec(ctx, r.lastExec); {
	case err != nil:
		return err
	case result.Running || result.ExitCode == nil:
		return errors.New("its exit code is unknown")
	case *result.ExitCode != 0:
		return errors.New(strings.TrimSuffix(fmt.Sprintf("exit code %d: %s", *result.ExitCode, stderr), ": "))
	}

	return nil
}
