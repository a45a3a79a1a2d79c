package stack

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
)

func (p *project) newPsCommand() *cobra.Command {
	cmd := managerCommand(&cobra.Command{Use: "ps [OPTIONS] [SERVICE...]", Short: "List the tasks on all nodes"})
	all := cmd.Flags().BoolP("all", "a", false, "Also show the tasks that have ended")
	quiet := cmd.Flags().BoolP("quiet", "q", false, "Print only container IDs")

	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		services, err := p.findServices(cmd.Context(), cluster.RoleViewer, names)
		if err != nil {
			return err
		}

		tasks, err := p.listTasks(cmd.Context(), services...)
		if err != nil {
			return err
		}

		tasks = slices.DeleteFunc(tasks, func(t swarm.Task) bool {
			return !*all && (cluster.Terminal(t.Status.State) || !(&cluster.Task{Task: t}).WantsToRun())
		})
		if !*quiet {
			return p.printTasks(cmd.Context(), services, tasks)
		}

		for _, t := range tasks {
			if c := t.Status.ContainerStatus; c != nil && c.ContainerID != "" {
				fmt.Fprintln(p.cli.Out(), c.ContainerID)
			}
		}
		return nil
	}
	return cmd
}

func (p *project) printTasks(ctx context.Context, services []swarm.Service, tasks []swarm.Task) error {
	nodes, err := p.cli.Client().NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return err
	}

	hosts := map[string]string{}
	for _, n := range nodes.Items {
		hosts[n.ID] = n.Description.Hostname
	}

	w := tabwriter.NewWriter(p.cli.Out(), 6, 1, 3, ' ', 0)
	fmt.Fprintln(w, "NAME\tSERVICE\tNODE\tSTATUS")
	for _, s := range services {
		for _, t := range tasks {
			if t.ServiceID != s.ID {
				continue
			}

			age := strings.ToLower(units.HumanDuration(time.Since(t.Status.Timestamp)))
			state := strings.TrimSuffix(fmt.Sprintf("%s (%s): %s", t.Status.State, age, t.Status.Err), ": ")
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", (&cluster.Task{Task: t, ServiceName: s.Spec.Name}).Name(),
				p.shorten(s.Spec.Name), cmp.Or(hosts[t.NodeID], "-"), daemon.Printable(state))
		}
	}
	return w.Flush()
}

func (p *project) newExecCommand() *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "exec [OPTIONS] SERVICE COMMAND [ARG...]",
		Short: "Run a command in a running task on any node",
		Args:  cli.RequiresMinArgs(2),
	})
	addProcessFlags(cmd.Flags())
	cmd.Flags().BoolP("detach", "d", false, "Run the command in the background")
	index := cmd.Flags().Int("index", 0, "Number of the replica (default: the first running replica)")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		services, err := p.findServices(cmd.Context(), cluster.RoleOperator, args[:1])
		if err != nil {
			return err
		}

		tasks, err := p.listTasks(cmd.Context(), services...)
		i := slices.IndexFunc(tasks, func(t swarm.Task) bool {
			return isAlive(t) && (&cluster.Task{Task: t}).WantsToRun() && (*index == 0 || t.Slot == *index)
		})
		if i < 0 {
			name := strings.TrimSuffix(fmt.Sprintf("%s.%d", args[0], *index), ".0")
			return cmp.Or(err, fmt.Errorf("%s is not running: see 'shoal status %s'", name, p.name))
		}

		return delegate(cmd, "exec", p.passProcess(cmd.Flags(), tasks[i].Status.ContainerStatus.ContainerID, args[1:])...)
	}
	return cmd
}

func (p *project) newRunCommand(deployFlags *pflag.FlagSet) *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "run [OPTIONS] SERVICE [COMMAND] [ARG...]",
		Short: "Run a command in a new task of a service",
		Args:  cli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := refuseRunFlags(cmd.Flags(), args[0]); err != nil {
				return err
			}
			if err := p.prepareRun(cmd.Context(), deployFlags, args[0]); err != nil {
				return err
			}

			services, err := p.findServices(cmd.Context(), cluster.RoleOperator, args[:1])
			if err != nil {
				return err
			}

			words := append([]string{"--"}, args[1:]...) // `service run` would take flags here
			return delegate(cmd, "service run", p.passProcess(cmd.Flags(), services[0].Spec.Name, words)...)
		},
	})
	addProcessFlags(cmd.Flags())
	cmd.Flags().String("entrypoint", "", "Overwrite the entrypoint of the service and its image")
	cmd.Flags().Bool("rm", false, "Accepted for compatibility; the task is always removed")
	cmd.Flags().AddFlag(deployFlags.Lookup("no-deps"))
	cmd.Flags().AddFlag(deployFlags.Lookup("allow"))
	addRefusedRunFlags(cmd.Flags())
	return cmd
}

// addProcessFlags adds the flags that `compose exec` and `compose run` share.
func addProcessFlags(flags *pflag.FlagSet) {
	flags.SetInterspersed(false)
	flags.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(strings.ToLower(name)) // Compose has also spelled it --no-TTY
	})

	flags.BoolP("no-tty", "T", false, "Do not allocate a pseudo-TTY")
	flags.BoolP("tty", "t", true, "Allocate a pseudo-TTY in a terminal")
	flags.BoolP("interactive", "i", true, "Pass standard input to the command")
	flags.StringArrayP("env", "e", nil, "Set environment variables")
	flags.StringP("user", "u", "", "Username or UID")
	flags.StringP("workdir", "w", "", "Working directory inside the container")
}

// passProcess returns the arguments for `exec` or `service run`.
func (p *project) passProcess(flags *pflag.FlagSet, target string, words []string) []string {
	hasTTY := isSet(flags, "tty") && !isSet(flags, "no-tty") && p.cli.In().IsTerminal() && p.cli.Out().IsTerminal()
	args := []string{fmt.Sprint("--tty=", hasTTY), fmt.Sprint("--interactive=", isSet(flags, "interactive"))}
	for _, name := range []string{"user", "workdir", "entrypoint", "detach"} {
		if flags.Changed(name) {
			args = append(args, "--"+name+"="+flags.Lookup(name).Value.String())
		}
	}

	variables, _ := flags.GetStringArray("env")
	for _, v := range variables {
		args = append(args, "--env="+v)
	}
	return slices.Concat(args, []string{target}, words)
}
