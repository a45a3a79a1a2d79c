package stack

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newSleepCommand(dockerCLI command.Cli) *cobra.Command {
	return managerCommand(&cobra.Command{
		Use:   "sleep STACK",
		Short: "Stop a stack's tasks until its next request",
		Long: `Put a stack to sleep now, without waiting until it has been idle. That stops
the services with the label shoal.sleep-after. The next request wakes them.

The command fails if an exec, a copy or a port forward is still open after ten
seconds. It does not wait for a program's own work, such as a worker's job.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return putToSleep(cmd.Context(), dockerCLI, args[0]) },
	})
}

func putToSleep(ctx context.Context, dockerCLI command.Cli, stack string) error {
	err := daemon.SendJSON(ctx, dockerCLI, http.MethodPost, shoalapi.PathStackSleep.For(stack), struct{}{}, nil)
	if err != nil || dryrun.IsActive(dockerCLI) {
		return daemon.WithoutPreamble(err)
	}

	fmt.Fprintf(dockerCLI.Err(), "Stopping the tasks of stack %s\n", stack)
	state, err := daemon.WaitForSleep(ctx, dockerCLI, stack, shoalapi.FallingAsleep, func(string) {})
	switch {
	case err != nil:
		return err
	case state.State != shoalapi.Asleep:
		return fmt.Errorf("stack %s is %s", stack, state)
	}

	for _, v := range daemon.FetchVerdicts(ctx, dockerCLI, stack) {
		if v.Intent.Reason.IsAboutSleep() {
			daemon.WarnOfProblem(dockerCLI, v)
		}
	}

	fmt.Fprintf(dockerCLI.Out(), "Stack %s is asleep.\n", stack)
	return nil
}

func newWakeCommand(dockerCLI command.Cli) *cobra.Command {
	var isForced bool
	cmd := managerCommand(&cobra.Command{
		Use:   "wake [OPTIONS] STACK",
		Short: "Start the tasks of a sleeping stack",
		Args:  cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return wake(cmd.Context(), dockerCLI, args[0], isForced)
		},
	})
	cmd.Flags().BoolVar(&isForced, "force", false, "Start the tasks even if their nodes lack the memory")
	return cmd
}

func wake(ctx context.Context, dockerCLI command.Cli, name string, isForced bool) error {
	if dryrun.IsActive(dockerCLI) {
		return daemon.SendJSON(ctx, dockerCLI, http.MethodPost, shoalapi.PathStackWake.For(name), struct{}{}, nil)
	}

	fmt.Fprintf(dockerCLI.Err(), "Waking stack %s\n", name)
	if err := daemon.WakeStack(ctx, dockerCLI, name, isForced); err != nil {
		return err
	}

	stack, err := observe.ReadStatus(ctx, dockerCLI, name)
	if err != nil {
		return err
	}
	for _, s := range stack.Services {
		if s.IsDown {
			return fmt.Errorf("service %s has not started: see 'shoal status %s'", s.Name, name)
		}
	}

	if stack.IsStopped() {
		return fmt.Errorf("stack %s is stopped, not asleep: start it with 'shoal compose -p %[1]s start'", name)
	}

	fmt.Fprintf(dockerCLI.Out(), "Stack %s is awake.\n", name)
	return nil
}

// noteSleep prints the state of the project's stack to stderr, if one of the services may sleep and it is not awake.
func (p *project) noteSleep(ctx context.Context, services []swarm.Service) {
	if !slices.ContainsFunc(services, maySleep) {
		return
	}
	if state, err := daemon.FetchSleep(ctx, p.cli, p.name); err == nil && state.State != shoalapi.Awake {
		fmt.Fprintf(p.cli.Err(), "Stack %s is %s.\n", p.name, state)
	}
}

func maySleep(s swarm.Service) bool { return cluster.MaySleep(&s.Spec) }

// wakeFor wakes the project's stack if one of the named services may be asleep.
func (p *project) wakeFor(ctx context.Context, names ...string) error {
	services, _ := p.findServices(ctx, cluster.RoleOperator, names) // the command reports a bad name or role
	if !slices.ContainsFunc(services, maySleep) || dryrun.IsActive(p.cli) {
		return nil
	}
	return daemon.WakeIfAsleep(ctx, p.cli, p.name)
}
