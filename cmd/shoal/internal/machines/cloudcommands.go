package machines

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
)

const cloudCaveat = `This command has been tested only against mocks. It has never met a real cloud.`

func newCloudCommand(dockerCLI command.Cli, overSSH SSHOption) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cloud",
		Short: "Create, resize and delete a swarm in an AWS or Hetzner account",
		Long: `Create, resize and delete a swarm in an AWS or Hetzner account.

For AWS, Shoal finds your credentials as the AWS CLI does. For Hetzner, set
HCLOUD_TOKEN. The credentials stay on this computer.

` + cloudCaveat,
		Args: cli.NoArgs,
		RunE: command.ShowHelp(dockerCLI.Err()),
	}

	for _, build := range []func(*cloudRun) *cobra.Command{
		newCloudCreateCommand, newCloudListCommand, newCloudScaleCommand, newCloudReplaceCommand, newCloudRemoveCommand,
	} {
		r := &cloudRun{cli: dockerCLI, overSSH: overSSH}
		sub := build(r)
		sub.Long += "\n\n" + cloudCaveat
		sub.DisableFlagsInUseLine = true

		f := sub.Flags()
		f.StringVar(&r.account.Provider, "provider", "", `"aws" or "hetzner" (default: that of the swarm's context)`)
		f.StringVar(&r.location, "location", "", "The AWS region, or the Hetzner location of a new swarm")
		f.StringVar(&r.account.Profile, "profile", "", "The AWS profile")
		daemon.AddFormatFlag(sub, &r.format)
		cmd.AddCommand(sub)
	}
	return cmd
}

func (r *cloudRun) addNameFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&r.name, "name", "", "Name of the swarm (default: the current context)")
	r.usesCurrentContext = func() bool { return !cmd.Flags().Changed("name") }
}

func (r *cloudRun) addChangeFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVarP(&r.yes, "yes", "y", false, "Do not ask for confirmation")
	cmd.Flags().BoolVar(&r.dryRun, "dry-run", false, "Show the plan without changing the account or the swarm")
}

func (r *cloudRun) addPurchaseFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&r.serverType, "type", "", "The provider's `type` of new servers, such as t3.large or cx33")
	f.StringVar(&r.keyFile, "ssh-key", "", "The `file` with your public SSH key (default: from ~/.ssh or the agent)")
	f.StringVar(&r.from, "from", "", fromUsage)
	r.buysServers = true
}

func (r *cloudRun) addAllowFlag(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&r.allow, "allow", nil, `With "data", delete data that exists only on a server`)
}

func newCloudCreateCommand(r *cloudRun) *cobra.Command {
	var managers, workers int
	var parameters []string
	cmd := &cobra.Command{
		Use:   "create [OPTIONS] NAME",
		Short: "Rent servers and create a swarm on them",
		Long: `Rent servers, create a swarm on them, and switch to a context of the same name.
The command shows its plan and asks first. If it is interrupted, run it again.

If the account has the swarm already, for example as a CloudFormation stack
that you made from Shoal's template, the command connects you to that swarm.

With --restore, Shoal rebuilds a lost swarm from a backup repository. If you
add --drill, it tests the backups on new servers, and deletes those again.`,
		Example: "  shoal cloud create --provider hetzner prod\n" +
			"  shoal cloud create --provider aws --location eu-west-1 --managers 3 prod",
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			r.name = args[0]
			order := cloud.Order{Size: cloud.Size{cloud.Manager: managers, cloud.Worker: workers}}
			order.Parameters, err = parseParameters(parameters)
			if err != nil {
				return err
			}
			return r.create(cmd.Context(), order)
		},
	}

	f := cmd.Flags()
	f.IntVar(&managers, "managers", 1, "Number of managers: 1, 3 or 5")
	f.IntVar(&workers, "workers", 0, "Number of workers")
	f.StringArrayVar(&parameters, "parameter", nil, "Set a parameter of the AWS template, as `KEY=VALUE`")
	r.restore.AddFlags(f, "restore")
	r.addPurchaseFlags(cmd)
	r.addChangeFlags(cmd)
	return cmd
}

func parseParameters(pairs []string) (map[string]string, error) {
	parameters := map[string]string{}
	for _, pair := range pairs {
		key, value, ok := strings.Cut(pair, "=")
		if _, isRepeated := parameters[key]; !ok || key == "" || isRepeated {
			return nil, fmt.Errorf("invalid --parameter %q: write KEY=VALUE, once for each key", pair)
		}

		parameters[key] = value
	}
	return parameters, nil
}

func (r *cloudRun) create(ctx context.Context, order cloud.Order) error {
	if err := order.Size.Check(); err != nil {
		return err
	}
	if err := readRestoreOptions(&r.restore, r.cli); err != nil {
		return err
	}

	switch {
	case r.restore.IsDrill():
		order.Purpose = cloud.ForDrill
	case r.restore.IsWanted():
		order.Purpose = cloud.ForRestore
	}

	return r.run(ctx, func(o *cloud.Operator) error {
		if err := r.checkContextIsFree(ctx, o.Provider); err != nil {
			return err
		}

		order.Location = r.location
		if err := o.Create(ctx, order, r.serverType); err != nil || r.dryRun || r.restore.IsDrill() {
			return err
		}
		return useContext(r.progress(), r.name)
	})
}

func newCloudListCommand(r *cloudRun) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "ls [OPTIONS]",
		Aliases: []string{"list"},
		Short:   "List a swarm's servers",
		Long: `List the servers that the account has of a swarm, with the state of their nodes
and, on Hetzner, their prices. A stray is a server that is billed, but is not
in the swarm. A foreign node is not on one of these servers, and "shoal cloud"
never deletes it.`,
		Example: "  shoal cloud ls\n  shoal cloud ls --provider hetzner --name prod",
		Args:    cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			r.printsTable = true
			return r.run(cmd.Context(), func(o *cloud.Operator) error { return o.List(cmd.Context()) })
		},
	}

	r.addNameFlag(cmd)
	return cmd
}

func newCloudScaleCommand(r *cloudRun) *cobra.Command {
	counts := map[cloud.Role]*int{}
	cmd := &cobra.Command{
		Use:   "scale [OPTIONS]",
		Short: "Change the number of a swarm's servers",
		Long: `Add or delete servers until the swarm has the given numbers of managers and
workers. Shoal deletes servers without volumes first, and moves a server's
tasks and volumes away before it deletes the server.

Without a number, the command adds stray servers to the swarm.`,
		Example: "  shoal cloud scale --managers 3 --workers 2",
		Args:    cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			size := cloud.Size{}
			for role, count := range counts {
				if cmd.Flags().Changed(string(role) + "s") {
					size[role] = *count
				}
			}

			if err := size.Check(); err != nil {
				return err
			}
			return r.run(cmd.Context(), func(o *cloud.Operator) error {
				return o.Scale(cmd.Context(), size, r.serverType)
			})
		},
	}

	counts[cloud.Manager] = cmd.Flags().Int("managers", 0, "Number of managers: 1, 3 or 5 (default: unchanged)")
	counts[cloud.Worker] = cmd.Flags().Int("workers", 0, "Number of workers (default: unchanged)")
	r.addNameFlag(cmd)
	r.addPurchaseFlags(cmd)
	r.addAllowFlag(cmd)
	r.addChangeFlags(cmd)
	return cmd
}

func newCloudReplaceCommand(r *cloudRun) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "replace [OPTIONS] [SERVER...]",
		Short: "Exchange servers for new ones, and move their data along",
		Long: `Exchange servers for new ones, one at a time. Shoal adds the new server, gives
it the old node's labels, moves the volumes and tasks, and then deletes the old
server. It refuses to delete data that cannot move, unless you allow that.`,
		Example: "  shoal cloud replace --type cx33 prod-1\n  shoal cloud replace --all --type t3.large",
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case all == (len(args) > 0):
				return errors.New("either name the servers to replace, or add --all: see \"shoal cloud ls\"")
			case all && r.serverType == "": // or a repeated command could not tell which servers are new
				return errors.New("--all needs --type, and replaces the servers that are of another type")
			}

			return r.run(cmd.Context(), func(o *cloud.Operator) error {
				return o.Replace(cmd.Context(), args, r.serverType)
			})
		},
	}

	cmd.Flags().BoolVar(&all, "all", false, "Replace all servers that are not of the type in --type")
	r.addNameFlag(cmd)
	r.addPurchaseFlags(cmd)
	r.addAllowFlag(cmd)
	r.addChangeFlags(cmd)
	return cmd
}

func newCloudRemoveCommand(r *cloudRun) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "rm [OPTIONS] NAME",
		Aliases: []string{"remove"},
		Short:   "Delete a swarm with all its servers",
		Long: `Delete a swarm's servers, everything else that the account has of the swarm,
and its context. The command refuses while a stack is protected. If the swarm
has data, it shows each volume's last backup, and needs --allow data.`,
		Example: "  shoal cloud rm --allow data prod",
		Args:    cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			r.name = args[0]
			return r.run(cmd.Context(), func(o *cloud.Operator) error { return o.Remove(cmd.Context()) })
		},
	}

	r.addAllowFlag(cmd)
	r.addChangeFlags(cmd)
	return cmd
}
