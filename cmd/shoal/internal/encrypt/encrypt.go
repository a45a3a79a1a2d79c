// Package encrypt is the client's side of a swarm's encryption: the flag --encrypt, and what other commands say
// about it. The leader does the switch; the client asks for it with a label, and watches.
package encrypt

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/wait"
)

// Flag is the flag's name in all commands, and NewSwarmUsage its usage in those that create a swarm.
const (
	Flag          = "encrypt"
	NewSwarmUsage = "Encrypt all traffic between nodes (default: on public addresses)"
)

const (
	pollInterval   = 100 * time.Millisecond
	requestTimeout = 10 * time.Second
	// stepTimeout is how long the client waits for one step, through changes of leader and restarts of its daemon.
	stepTimeout = 3 * time.Minute
	// shownNetworks limits the networks that a message names.
	shownNetworks = 10
)

var stepTitles = map[cluster.SwitchStep]string{
	cluster.SwitchTesting:   "Starting WireGuard on every node, and sending test packets through it",
	cluster.SwitchShrinking: "Lowering the MTUs of containers",
	cluster.SwitchReplacing: "Replacing the tunnels",
}

// Describe asks a manager which traffic is encrypted.
func Describe(ctx context.Context, cli command.Cli) (*shoalapi.SwarmEncryption, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	var e shoalapi.SwarmEncryption
	_, err := daemon.GetJSON(ctx, cli, shoalapi.PathSwarmEncryption, &e)
	return &e, err
}

// Announce prints that a new swarm is encrypted, with the port to open.
func Announce(w io.Writer, e *shoalapi.SwarmEncryption) {
	subject := "Traffic"
	if len(e.Public) > 0 {
		subject = "The addresses are public: traffic"
	}
	fmt.Fprintf(w, "%s between nodes is encrypted (%s).\n", subject, listPorts(e))
}

func listPorts(e *shoalapi.SwarmEncryption) string {
	var ports []string
	for _, p := range e.Ports {
		ports = append(ports, fmt.Sprintf("%d/udp", p))
	}
	return strings.Join(ports, ", ")
}

// Warn prints a warning within the terminal's width.
func Warn(cli command.Cli, warning string) {
	fmt.Fprintln(cli.Err(), progress.Wrap("WARNING: "+daemon.Printable(warning), "  "))
}

// AddWarning makes a command that brings this host into a swarm warn if its plain text may cross the internet.
func AddWarning(cmd *cobra.Command, cli command.Cli) {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := run(cmd, args); err != nil || dryrun.IsActive(cli) {
			return err
		}

		ctx, cancel := context.WithTimeout(cmd.Context(), requestTimeout)
		defer cancel()

		result, _ := cli.Client().Info(ctx, client.InfoOptions{}) // the command has succeeded either way
		for _, w := range result.Info.Warnings {
			w = strings.TrimPrefix(w, "WARNING: ")
			if strings.HasPrefix(w, shoalapi.PlainTextWarning) {
				Warn(cli, w)
			}
		}
		return nil
	}
}

// AddInitFlag adds --encrypt to `swarm init`, and makes it say if the new swarm is encrypted. Package amend sends it.
func AddInitFlag(initCmd *cobra.Command, cli command.Cli) {
	initCmd.Flags().Bool(Flag, false, NewSwarmUsage)

	run := initCmd.RunE
	initCmd.RunE = func(cmd *cobra.Command, args []string) error {
		if recovers, _ := cmd.Flags().GetBool("force-new-cluster"); recovers {
			if cmd.Flags().Changed(Flag) {
				return errors.New("--force-new-cluster keeps the networks as they are: afterwards, run " +
					shoalapi.EncryptCommand)
			}
			return run(cmd, args)
		}

		if err := run(cmd, args); err != nil {
			return err
		}

		if e, err := Describe(cmd.Context(), cli); err == nil && e.Encrypts { // the swarm exists either way
			Announce(cli.Out(), e)
		}
		return nil
	}
}

// AddUpdateFlag adds --encrypt to `swarm update`.
func AddUpdateFlag(update *cobra.Command, cli command.Cli) {
	on := update.Flags().Bool(Flag, false,
		"Encrypt all networks without restarting tasks; false affects only new networks (true|false)")

	run := update.RunE
	update.RunE = func(cmd *cobra.Command, args []string) error {
		if !cmd.Flags().Changed(Flag) {
			return run(cmd, args)
		}

		if cmd.Flags().NFlag() > 1 {
			if err := run(cmd, args); err != nil {
				return err
			}
		}

		if *on {
			return Switch(cmd.Context(), cli)
		}
		return decline(cmd.Context(), cli)
	}
}

// decline leaves new networks plain, and calls off a switch that has marked none yet.
func decline(ctx context.Context, cli command.Cli) error {
	if err := setLabel(ctx, cli, "false"); err != nil {
		return err
	}

	fmt.Fprintln(cli.Out(), "New networks are encrypted only with --opt encrypted. Existing ones do not change.")
	return nil
}

func setLabel(ctx context.Context, cli command.Cli, value string) error {
	inspected, err := cli.Client().SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil {
		return err
	}

	s := inspected.Swarm
	if s.Spec.Labels == nil {
		s.Spec.Labels = map[string]string{}
	}

	s.Spec.Labels[cluster.LabelEncrypt] = value
	_, err = cli.Client().SwarmUpdate(ctx, client.SwarmUpdateOptions{Version: s.Version, Spec: s.Spec})
	return err
}

// Switch has all networks of the swarm encrypted, or joins a switch that is under way, and follows it to its end.
func Switch(ctx context.Context, cli command.Cli) error {
	before, err := Describe(ctx, cli)
	if err != nil {
		return err
	}

	if before.Step == 0 || !before.Encrypts && !before.Step.Prepares() {
		if err := setLabel(ctx, cli, cluster.EncryptPreparing); err != nil {
			return err
		}
	}

	plain := daemon.Printable(text.ListSome(before.Plain, shownNetworks))
	switch {
	case dryrun.IsActive(cli):
		if plain != "" {
			dryrun.Note(cli, "These networks would be encrypted, without restarting a task: "+plain+".")
			dryrun.Note(cli, "Not checked: whether the nodes reach each other through WireGuard.")
		}
		return nil
	case plain != "":
		fmt.Fprintln(cli.Out(), progress.Wrap("Encrypting "+plain, "  "))
	case before.Step == 0 && len(before.Failures) == 0:
		fmt.Fprintln(cli.Out(), "All networks are encrypted, and new ones will be.")
		return nil
	}

	first := max(before.Step, cluster.SwitchTesting)
	if plain == "" {
		first = cluster.SwitchReplacing
	}

	after, err := follow(ctx, cli, first)
	if err != nil {
		fmt.Fprintln(cli.Err(), "The managers go on with the switch. To follow it, run the command again.")
		return err
	}

	return report(cli, after)
}

// follow prints each step from first on as the switch reaches it, and returns the state after its end.
func follow(ctx context.Context, cli command.Cli, first cluster.SwitchStep) (*shoalapi.SwarmEncryption, error) {
	next := first
	deadline := time.Now().Add(stepTimeout)
	for {
		e, err := Describe(ctx, cli)
		if err == nil {
			reached := max(e.Step, first)
			if len(e.Plain) == 0 {
				reached = cluster.SwitchReplacing
			}

			for ; next <= reached; next++ {
				fmt.Fprintf(cli.Out(), "  %d/%d  %s\n", next, len(stepTitles), stepTitles[next])
				deadline = time.Now().Add(stepTimeout)
			}

			if e.Step == 0 {
				return e, nil
			}
		}

		if time.Now().After(deadline) {
			return nil, errors.Join(errors.New("the switch makes no progress: see 'shoal swarm health'"), err)
		}
		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return nil, err
		}
	}
}

// report prints the success of a switch that has ended, or returns its failure.
func report(cli command.Cli, e *shoalapi.SwarmEncryption) error {
	var headline string
	switch {
	case len(e.Failures) > 0 && len(e.Plain) > 0:
		headline = "the switch was taken back, and the networks are as before:"
	case len(e.Failures) > 0:
		headline = "the networks are encrypted, but not every node has confirmed it. Other nodes ignore " +
			"what such a node still sends in plain text. Repair it, and run the command again:"
	case len(e.Plain) > 0:
		return errors.New("the switch was called off by another update of the swarm")
	default:
		fmt.Fprintf(cli.Out(), "Traffic between nodes is encrypted (%s).\n", listPorts(e))
		fmt.Fprintln(cli.Out(), "A backup of the swarm from before would restore plain networks: take a new one.")
		return nil
	}

	lines := []string{progress.Wrap(headline, "")}
	for _, failure := range e.Failures {
		lines = append(lines, text.Fill(strings.SplitAfter(daemon.Printable(failure), " "), "  ", "    "))
	}
	return errors.New(strings.Join(lines, "\n"))
}
