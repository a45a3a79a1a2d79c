package stack

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// This file has the commands that start and stop what is deployed.

// newPowerCommand returns a command that acts on the named services, or else on all.
func (p *project) newPowerCommand(
	name, short string,
	act func(ctx context.Context, flags *pflag.FlagSet, names []string) error,
) *cobra.Command {
	return managerCommand(&cobra.Command{
		Use:   name + " [OPTIONS] [SERVICE...]",
		Short: short,
		RunE: func(cmd *cobra.Command, names []string) error {
			if err := p.find(); err != nil {
				return err
			}
			return act(cmd.Context(), cmd.Flags(), names)
		},
	})
}

func (p *project) operator() operator { return operator{p.cli, p.name} }

func (p *project) newRequest(kind cluster.OperationAction, names []string) shoalapi.OperationRequest {
	return shoalapi.OperationRequest{Kind: kind, Services: names, Timeout: time.Duration(p.waitSeconds) * time.Second}
}

// newPowerRequest returns the request of a start, stop or restart, which chooses its services as Compose does.
func (p *project) newPowerRequest(
	ctx context.Context,
	kind cluster.OperationAction,
	names []string,
) (r shoalapi.OperationRequest, err error) {
	r = p.newRequest(kind, names)

	stopsAll := kind == cluster.OperationStop && !p.hasFolder() // as Compose does without a file
	if len(names) == 0 && !stopsAll {
		r.Inactive, err = p.listInactive(ctx)
	}
	return r, err
}

// operate starts or stops services, and waits for that.
func (p *project) operate(
	ctx context.Context,
	kind cluster.OperationAction,
	names []string,
	killAfter *time.Duration,
) error {
	r, err := p.newPowerRequest(ctx, kind, names)
	if err != nil {
		return err
	}

	r.KillAfter = killAfter
	return p.operator().run(ctx, r)
}

func (p *project) newStartCommand() *cobra.Command {
	cmd := p.newPowerCommand("start", "Start stopped services, after their dependencies",
		func(ctx context.Context, _ *pflag.FlagSet, names []string) error {
			err := p.operate(ctx, cluster.OperationStart, names, nil)

			// A refusal would keep the stack down after a failed deploy, whose files the folder still has.
			if err == nil && p.mayMountFolder() {
				p.warnOfDrift(ctx, nil, "A start does not apply the folder. ")
			}
			return err
		})
	cmd.Flags().Bool("wait", true, "Accepted for compatibility; the command always waits")
	p.addWaitTimeoutFlag(cmd.Flags())
	return cmd
}

func (p *project) addWaitTimeoutFlag(flags *pflag.FlagSet) {
	flags.Uint32Var(&p.waitSeconds, "wait-timeout", 0, "Maximum time to wait for the services, in `seconds`")
}

func (p *project) newRestartCommand() *cobra.Command {
	cmd := p.newPowerCommand("restart", "Restart services with their files, and without their pre_start hooks",
		func(ctx context.Context, flags *pflag.FlagSet, names []string) error {
			r, err := p.newPowerRequest(ctx, cluster.OperationRestart, names)
			if err != nil {
				return err
			}

			r.SkipsDependents = isSet(flags, "no-deps")

			// Only changed files prevent a restart, so no other project waits for the comparison.
			comparesFirst := p.mayMountFolder()
			if comparesFirst {
				if err := p.checkRestart(ctx, r); err != nil {
					return err
				}
			}

			plan, err := p.operator().send(ctx, r)
			if err != nil {
				return err
			}

			p.operator().printWarnings(plan.Findings)
			printNotes(p.cli.Err(), plan.Findings)

			if !comparesFirst {
				var restarted []string // nil compares the whole stack
				if len(names) > 0 {
					restarted = p.listRestarted(plan)
				}
				p.warnOfDrift(ctx, restarted, restartConsequence)
			}
			return p.operator().follow(ctx, plan)
		})
	cmd.Flags().Bool("no-deps", false, "Do not restart the dependents that have 'restart: true' in depends_on")
	return cmd
}

func (p *project) newStopCommand() *cobra.Command {
	cmd := p.newPowerCommand("stop", "Stop services by scaling them to 0, dependents first",
		func(ctx context.Context, flags *pflag.FlagSet, names []string) error {
			return p.operate(ctx, cluster.OperationStop, names, readStopTimeout(flags))
		})
	addStopTimeoutFlag(cmd.Flags())
	return cmd
}

func addStopTimeoutFlag(flags *pflag.FlagSet) {
	flags.Uint16P("timeout", "t", 0, "Kill the tasks after this many `seconds` (default: stop_grace_period)")
}

// readStopTimeout returns [shoalapi.OperationRequest.KillAfter].
func readStopTimeout(flags *pflag.FlagSet) *time.Duration {
	if !flags.Changed("timeout") {
		return nil
	}

	seconds, _ := flags.GetUint16("timeout")
	return new(time.Duration(seconds) * time.Second)
}

func (p *project) newKillCommand() *cobra.Command {
	cmd := p.newPowerCommand("kill", "Stop services at once, or send their tasks a signal",
		func(ctx context.Context, flags *pflag.FlagSet, names []string) error {
			signal, _ := flags.GetString("signal")
			if !slices.Contains([]string{"9", "KILL", "SIGKILL"}, strings.ToUpper(signal)) {
				return p.signalServices(ctx, names, signal)
			}

			// A stop, or the swarm would replace the tasks.
			return p.operate(ctx, cluster.OperationStop, names, new(time.Duration))
		})
	cmd.Flags().StringP("signal", "s", "SIGKILL", "Signal to send; only SIGKILL also scales the services to 0")
	return cmd
}

func (p *project) signalServices(ctx context.Context, names []string, signal string) error {
	services, err := p.findServices(ctx, cluster.RoleOperator, names)
	if err != nil {
		return err
	}

	isUnnamedJob := func(s swarm.Service) bool { return cluster.IsJob(&s.Spec) && len(names) == 0 }
	tasks, err := p.listContainers(ctx, slices.DeleteFunc(services, isUnnamedJob))
	if err != nil {
		return err
	}

	tasks = slices.DeleteFunc(tasks, func(t namedTask) bool { return !isAlive(t.Task) })
	if len(tasks) == 0 {
		return fmt.Errorf("no task is running: see 'shoal status %s'", p.name)
	}

	// People edit a mounted file, and then tell the program to reload it.
	if p.mayMountFolder() {
		p.warnOfDrift(ctx, names, "A signal does not apply the folder. ")
	}

	for _, t := range tasks {
		if p.cli.InDryRun() {
			dryrun.Note(p.cli, "> task "+t.name+": send "+signal)
			continue
		}

		fmt.Fprintln(p.cli.Out(), "Sending", signal, "to", t.name)
		_, err := p.cli.Client().ContainerKill(ctx, containerOf(t.Task), client.ContainerKillOptions{Signal: signal})
		if err != nil {
			return fmt.Errorf("task %s: %w", t.name, err)
		}
	}
	return nil
}
