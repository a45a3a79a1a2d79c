// Package migrate adds `swarm import`, which brings the services of a Docker swarm to this one.
//
// It decides what is copied, in which order, and what is left as it is. It reads the other swarm by the Engine API and writes to
// this one as any client does. It never changes the other swarm, and copies no volume's content.
package migrate

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	cliflags "github.com/docker/cli/cli/flags"
	"github.com/docker/cli/opts"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
)

// dockerHost is where Docker's daemon listens unless told otherwise.
const dockerHost = "unix:///var/run/docker.sock"

// AddCommands puts the command below root's `swarm`.
func AddCommands(root *cobra.Command, cli *dryrun.Cli) {
	for _, c := range root.Commands() {
		if c.Name() == "swarm" {
			c.AddCommand(newImportCommand(cli))
		}
	}
}

func newImportCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	var (
		filter  = opts.NewFilterOpt()
		secrets string
	)
	cmd := &cobra.Command{
		Use:   "import [OPTIONS] [HOST|CONTEXT]",
		Short: "Copy services from a Docker swarm, with what they use",
		Long: `Copy the services of a Docker swarm to this one, with their networks, configs and secrets and the labels of nodes
that have the same host name here. The other swarm goes on as it is.

It is named by the address of one of its managers, such as ssh://root@host or tcp://host:2375, or by a context; the
default is ` + dockerHost + `. What is here already, by its name, is left as it is, so that the command can be repeated,
or be used for one stack after the other:

    shoal swarm import --filter label=com.docker.stack.namespace=shop ssh://root@host

Docker gives no secret away. Where a container has one, it can be read: docker exec CONTAINER cat /run/secrets/NAME.
Put each into a file of its name, in a folder that --secrets names, or create it here before.

Everything is tried first: what would be refused changes nothing. The content of volumes is not copied.`,
		Args:                  cli.RequiresMaxArgs(1),
		Annotations:           daemon.OnManager(),
		DisableFlagsInUseLine: true,
	}

	cmd.Flags().Var(&filter, "filter", `Copy only some services, as "service ls" filters them`)
	cmd.Flags().StringVar(&secrets, "secrets", "", "Folder that has each secret's content in a file of its name")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		o, err := readFrom(ctx, append(args, dockerHost)[0], filter.Value(), dockerCLI.Err())
		if err != nil {
			return err
		}

		var done *copier
		run := func(*cobra.Command, []string) (err error) {
			done, err = o.copyTo(ctx, dockerCLI.Client(), secrets, func(image string) (string, error) {
				return command.RetrieveAuthTokenFromImage(dockerCLI.ConfigFile(), image)
			})
			return err
		}

		if dockerCLI.Trying() {
			return run(cmd, nil)
		}

		changes, err := dockerCLI.Try(cmd, nil, run)
		if err != nil {
			return err
		}
		if err := run(cmd, nil); err != nil {
			return err
		}

		for i := range changes {
			changes[i].Fields = nil // --dry-run shows them
		}

		dryrun.Show(dockerCLI.Out(), changes, dryrun.Done)
		for _, n := range []struct{ what, names string }{
			{"Left as they are, since they are here already", strings.Join(done.there, ", ")},
			{"Volumes are made anew where tasks start. Their content is on the old nodes, to be copied by you", strings.Join(o.volumes(), ", ")},
			{"Labels of nodes that are not here", strings.Join(o.strangers, ", ")},
		} {
			if n.names != "" {
				fmt.Fprintf(dockerCLI.Err(), "%s: %s\n", n.what, n.names)
			}
		}

		return nil
	}
	return cmd
}

// readFrom reads the other swarm, which a host or a context names.
func readFrom(ctx context.Context, name string, services client.Filters, stderr io.Writer) (*origin, error) {
	// docker/cli reports an unknown context on the error stream.
	other, err := command.NewDockerCli(command.WithBaseContext(ctx), command.WithErrorStream(stderr))
	if err != nil {
		return nil, err
	}

	o := &cliflags.ClientOptions{Context: name}
	if strings.Contains(name, "://") {
		o = &cliflags.ClientOptions{Hosts: []string{name}}
	}

	if err := other.Initialize(o); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}

	api := other.Client()
	defer api.Close()

	info, err := api.Info(ctx, client.InfoOptions{})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if !info.Info.Swarm.ControlAvailable {
		return nil, fmt.Errorf("%s (%s) is not a manager of a swarm: name one of its managers", name, info.Info.Name)
	}

	read, err := readOrigin(ctx, api, services)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}

	return read, nil
}
