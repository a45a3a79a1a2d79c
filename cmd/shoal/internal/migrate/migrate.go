// Package migrate adds `swarm import`, which copies the services of a Docker swarm to this one.
//
// It is an ordinary Engine API client of both swarms. It never changes the source and does not copy the content of
// volumes.
package migrate

import (
	"cmp"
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

// dockerHost is the default address of Docker's daemon.
const dockerHost = "unix:///var/run/docker.sock"

// AddCommands adds `swarm import` to root.
func AddCommands(root *cobra.Command, dockerCLI *dryrun.Cli) {
	for _, c := range root.Commands() {
		if c.Name() == "swarm" {
			c.AddCommand(newImportCommand(dockerCLI))
		}
	}
}

func newImportCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	var (
		filter     = opts.NewFilterOpt()
		secretsDir string
	)
	cmd := &cobra.Command{
		Use:   "import [OPTIONS] [HOST|CONTEXT]",
		Short: "Copy services and their dependencies from a Docker swarm",
		Long: `Copy the services of a Docker swarm to this one, with their networks, configs
and secrets. Node labels are copied to the nodes with the same hostname. The
source swarm is not changed, and the content of volumes is not copied. Copy
it first, and name its node with "shoal volume adopt".

Name the source by a context or by a manager's address, such as ssh://root@host
or tcp://host:2375. The default is ` + dockerHost + `.

Objects whose name already exists here are skipped, so you can repeat the
command or import one stack at a time:

    shoal swarm import --filter label=com.docker.stack.namespace=shop \
        ssh://root@host

The API does not return the content of secrets. Read each secret from
/run/secrets/NAME in a container that uses it, save it to a file called NAME
and pass the directory with --secrets. Or create the secrets here first.

The import starts with a dry run: if any step is refused, nothing is changed.`,
		Args:                  cli.RequiresMaxArgs(1),
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}

	cmd.Flags().Var(&filter, "filter", `Copy only matching services (same filters as "service ls")`)
	cmd.Flags().StringVar(&secretsDir, "secrets", "", "Directory with one file per secret, named after the secret")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		src, err := connectAndRead(ctx, append(args, dockerHost)[0], filter.Value(), dockerCLI.Err())
		if err != nil {
			return err
		}

		var result *copier
		run := func(*cobra.Command, []string) (err error) {
			result, err = src.copyTo(ctx, dockerCLI.Client(), secretsDir, func(image string) (string, error) {
				return command.RetrieveAuthTokenFromImage(dockerCLI.ConfigFile(), image)
			})
			return err
		}

		defer func() {
			for _, warning := range cmp.Or(result, &copier{}).warnings {
				fmt.Fprintln(dockerCLI.Err(), daemon.Printable(warning))
			}
		}()

		printNotes(dockerCLI.Err(), []note{
			{"Left to your next deploy, because they would run again", src.leftOut},
			{"These have ended for good, and get 0 replicas", src.ended},
		})
		if dockerCLI.InDryRun() {
			return run(cmd, nil)
		}

		changes, err := dockerCLI.DryRun(cmd.Context(), func() error { return run(cmd, nil) })
		if err != nil {
			return err
		}
		if err := run(cmd, nil); err != nil {
			return err
		}

		for i := range changes {
			changes[i].Fields = nil // only --dry-run shows the fields
		}

		dryrun.PrintChanges(cmd.Context(), dockerCLI.Out(), changes, dryrun.Applied)
		printNotes(dockerCLI.Err(), []note{
			{"Skipped because they already exist", result.skipped},
			{"Volumes are created empty. Copy their content from the old nodes", src.volumes()},
			{"These wait for their data's node if it is down, unless you set --data any", src.unpinnedWithVolumes()},
			{"This client has no credentials for these registries. If an image there is private, " +
				"log in and run 'shoal service update --with-registry-auth'", result.withoutLogin},
			{"Labels not copied, because these nodes are not in this swarm", src.missingNodes},
		})

		return nil
	}
	return cmd
}

// note is a remark on some objects.
type note struct {
	what  string
	names []string
}

// printNotes prints the notes that concern any object.
func printNotes(w io.Writer, notes []note) {
	for _, n := range notes {
		if len(n.names) > 0 {
			fmt.Fprintf(w, "%s: %s\n", n.what, daemon.Printable(strings.Join(n.names, ", ")))
		}
	}
}

// connectAndRead reads the source swarm from a manager, given by its address or by a context name.
func connectAndRead(ctx context.Context, name string, services client.Filters, stderr io.Writer) (*sourceSwarm, error) {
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
	defer func() { go api.Close() }() // on Windows, closing docker/cli's ssh connection can block

	info, err := api.Info(ctx, client.InfoOptions{})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if !info.Info.Swarm.ControlAvailable {
		return nil, fmt.Errorf("%s (%s) is not a manager of a swarm: name one of its managers", name, info.Info.Name)
	}

	src, err := readSource(ctx, api, services)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}

	return src, nil
}
