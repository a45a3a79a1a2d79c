package machines

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/cmd/shoal/internal/bearer"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const cloudCaveat = `This command has been tested only against mocks. It has never met a real cloud.`

func newCloudCommand(dockerCLI command.Cli, overSSH SSHDialer) *cobra.Command {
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

	key := &cobra.Command{
		Use:   "key",
		Short: "Manage the SSH keys that a swarm's servers admit",
		Args:  cli.NoArgs,
		RunE:  command.ShowHelp(dockerCLI.Err()),
	}
	addCloudCommands(key, dockerCLI, overSSH, newCloudKeyListCommand, newCloudKeyAddCommand, newCloudKeyRemoveCommand)

	cmd.AddCommand(key)
	addCloudCommands(cmd, dockerCLI, overSSH,
		newCloudCreateCommand, newCloudListCommand, newCloudScaleCommand, newCloudReplaceCommand, newCloudRemoveCommand)
	return cmd
}

// addCloudCommands adds commands with the flags that all of them have.
func addCloudCommands(
	parent *cobra.Command, dockerCLI command.Cli, overSSH SSHDialer, builders ...func(*cloudRun) *cobra.Command,
) {
	for _, build := range builders {
		r := &cloudRun{cli: dockerCLI, overSSH: overSSH}
		sub := build(r)
		sub.Long += "\n\n" + cloudCaveat
		sub.DisableFlagsInUseLine = true

		f := sub.Flags()
		f.StringVar(&r.account.Provider, "provider", "", `"aws" or "hetzner" (default: that of the swarm's context)`)
		f.StringVar(&r.location, "location", "", "The AWS region, or the Hetzner location of a new swarm")
		f.StringVar(&r.account.Profile, "profile", "", "The AWS profile")
		f.StringVar(&r.keyFile, "ssh-key", "", "Your SSH key's `file` (default: from the context, ~/.ssh or the agent)")
		daemon.AddFormatFlag(sub, &r.format)
		parent.AddCommand(sub)
	}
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
	f.StringVar(&r.serverType, "type", "", "The provider's `type` of new servers, such as t3.large")
	f.StringVar(&r.from, "from", "", fromUsage)
	r.buysServers = true
}

func (r *cloudRun) addAllowFlag(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&r.allow, "allow", nil, `With "data", delete data that exists only on a server`)
	r.allowable = []string{shoalapi.AllowData}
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

With --restore, Shoal rebuilds a lost swarm from a backup repository. Under its
old name the swarm keeps its address, and its old servers must be off. If you
add --drill, Shoal tests the backups on new servers, and deletes those again.`,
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
		return bearer.UseContext(r.progress(), r.name, "shoal node ls")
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
never deletes it.

With only --provider, in the default context, the command lists the account's
swarms. On AWS, that covers one region.`,
		Example: "  shoal cloud ls\n  shoal cloud ls --provider hetzner --name prod",
		Args:    cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			hasNoSwarm := r.usesCurrentContext() && r.cli.CurrentContext() == command.DefaultContextName
			if hasNoSwarm && r.account.Provider != "" {
				return r.listSwarms(cmd.Context())
			}

			r.printsTable = true
			return r.run(cmd.Context(), func(o *cloud.Operator) error { return o.List(cmd.Context()) })
		},
	}

	r.addNameFlag(cmd)
	return cmd
}

// listSwarms prints the names of the account's swarms.
func (r *cloudRun) listSwarms(ctx context.Context) error {
	if err := r.chooseAccount(); err != nil {
		return err
	}

	provider, stop, err := startProvider(ctx, r.account)
	if err != nil {
		return err
	}
	defer stop()

	names, err := provider.ListSwarms(ctx)
	if err != nil {
		return err
	}

	type swarm struct{ Name string }
	swarms := []swarm{}
	for _, name := range names {
		swarms = append(swarms, swarm{name})
	}

	body, err := json.Marshal(swarms)
	if err != nil {
		return err
	}

	printNames := func(w io.Writer) {
		fmt.Fprintln(w, printable(strings.Join(append([]string{"SWARM"}, names...), "\n")))
	}
	if err := daemon.Print(r.cli, r.format, body, printNames, swarms...); err != nil {
		return err
	}

	r.adviseOnSwarms(names)
	return nil
}

func (r *cloudRun) adviseOnSwarms(names []string) {
	if r.account.Provider == cloud.AWS {
		fmt.Fprintln(r.cli.Err(), "\nThis covers one region. Name another with --location.")
	}
	if len(names) > 0 {
		fmt.Fprintf(r.cli.Err(), "\nTo see a swarm's servers, add --name. To connect to a swarm:\n"+
			"    shoal cloud create %s %s\n", strings.Join(r.listAccountFlags(), " "), printable(names[0]))
	}
}

func newCloudScaleCommand(r *cloudRun) *cobra.Command {
	counts := map[cloud.Role]*int{}
	cmd := &cobra.Command{
		Use:   "scale [OPTIONS]",
		Short: "Change the number of a swarm's servers",
		Long: `Add or delete servers until the swarm has the given numbers of managers and
workers. Shoal keeps the zones even, and otherwise deletes servers without
volumes first. It moves a server's tasks and volumes away before the deletion.

Without a number, the command only repairs: it adds stray servers to the swarm,
moves the floating IP to a working manager, and updates the provider's settings
that protect your data.`,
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
		Example: "  shoal cloud replace prod-1\n  shoal cloud replace --all --type t3.large",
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
has data, it shows each volume's last backup, and needs --allow data. A swarm
that does not answer may be protected, and needs --allow data,protected.`,
		Example: "  shoal cloud rm --allow data prod",
		Args:    cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			r.name = args[0]
			return r.run(cmd.Context(), func(o *cloud.Operator) error { return o.Remove(cmd.Context()) })
		},
	}

	r.addAllowFlag(cmd)
	r.allowable = append(r.allowable, cloud.AllowProtected)
	cmd.Flag("allow").Usage += `; with "protected", delete a swarm that does not answer`
	r.addChangeFlags(cmd)
	return cmd
}
