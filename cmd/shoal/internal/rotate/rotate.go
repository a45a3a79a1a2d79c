// Package rotate adds `rotate` and `versions` to `secret` and `config`, and `rotate-keys` to `swarm`.
//
// The client only sends the new content and prints the result. The daemon creates the version and updates the
// services in a single request.
package rotate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/service"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/docker/go-units"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/canary"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/edge"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/textfile"
)

const (
	// maxFileSize is the read limit for the new content, in bytes. The daemon's own limits are lower.
	maxFileSize = 1 << 20

	toVersionFlag = "to-version"
)

// AddCommands adds the package's commands to `swarm`, `secret` and `config` under root.
func AddCommands(root *cobra.Command, dockerCLI *dryrun.Cli) {
	for _, c := range root.Commands() {
		switch kind := c.Name(); kind {
		case "swarm":
			c.AddCommand(newKeysCommand(dockerCLI))
		case "secret":
			c.AddCommand(newRotateCommand(dockerCLI, kind, shoalapi.PathSecretRotate))
			c.AddCommand(newVersionsCommand(dockerCLI, kind, shoalapi.PathSecretVersions))
		case "config":
			c.AddCommand(newRotateCommand(dockerCLI, kind, shoalapi.PathConfigRotate))
			c.AddCommand(newVersionsCommand(dockerCLI, kind, shoalapi.PathConfigVersions))
		}
	}
}

func newRotateCommand(dockerCLI *dryrun.Cli, kind string, pattern shoalapi.Pattern) *cobra.Command {
	var detach, quiet bool
	var version uint64
	var request shoalapi.RotateRequest
	upper, wayBack := strings.ToUpper(kind), ""
	if kind == "secret" {
		wayBack = ", with --to-version if you do not have the value"
	}

	cmd := &cobra.Command{
		Use:   "rotate [OPTIONS] " + upper + " FILE|-",
		Short: "Replace a " + kind + "'s content and update the services that use it",
		Long: `Replace a ` + kind + `'s content from a file or STDIN, and update the services that
use it.

The new version takes over the name. Each service follows its own update
policy, and 'service rollback' returns it to the previous version. If the
content is unchanged, nothing is updated. Unused versions are removed.

Deploying or rolling back a stack does not restore the old value. To restore
the old value, rotate again` + wayBack + `.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed(toVersionFlag) {
				return cli.ExactArgs(1)(cmd, args)
			}
			return cli.ExactArgs(2)(cmd, args)
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			ref := args[0]
			if len(args) == 1 {
				ref, err = findEarlierVersion(cmd.Context(), dockerCLI, args[0], version)
			} else {
				request.Data, err = readFile(args[1], dockerCLI.In())
			}
			if err != nil {
				return err
			}

			r := new(shoalapi.Rotation)
			err = daemon.Finish(cmd.Context(), dockerCLI, func(ctx context.Context) error {
				err := daemon.SendJSON(ctx, dockerCLI, http.MethodPost, pattern.For(ref), request, r)
				if err == nil {
					printRotation(ctx, dockerCLI, kind, args[0], r)
				}

				return err
			})
			if err != nil || detach {
				return err
			}

			var errs []error
			for _, id := range r.Services {
				errs = append(errs, awaitService(cmd.Context(), dockerCLI, id, quiet))
			}

			return errors.Join(errs...)
		},
	}

	cmd.Flags().BoolVarP(&detach, "detach", "d", false,
		"Exit immediately instead of waiting for the services to converge")
	cmd.Flags().BoolVarP(&quiet, "quiet", "q", false, "Suppress progress output")
	if kind == "secret" { // anybody can read a config's earlier content
		cmd.Flags().Uint64Var(&version, toVersionFlag, 0,
			"Go back to the value of the version with this `number` (omit FILE)")
	} else {
		cmd.Flags().StringSliceVar(&request.Allow, "allow", nil,
			`With "restrictions", let the edge's config open a protected stack`)
	}
	return cmd
}

// findEarlierVersion returns the ID of the version of a secret that has the number, and is not the latest.
func findEarlierVersion(ctx context.Context, dockerCLI command.Cli, name string, number uint64) (string, error) {
	var all []shoalapi.FileVersion
	path := shoalapi.PathSecretVersions.For(name)
	if _, err := daemon.GetJSON(ctx, dockerCLI, path, &all); err != nil {
		return "", err
	}

	for _, v := range all {
		if v.Version == number && !v.Current {
			return v.ID, nil
		}
	}
	return "", fmt.Errorf("secret %[1]s has no earlier version %[2]d: see 'shoal secret versions %[1]s'", name, number)
}

// awaitService waits until a service's tasks have the new value, unless they get it only at a run or a promotion.
func awaitService(ctx context.Context, dockerCLI command.Cli, id string, quiet bool) error {
	found, err := dockerCLI.Client().ServiceInspect(ctx, id, client.ServiceInspectOptions{})
	if err != nil || cluster.IsJob(&found.Service.Spec) || isOnTrial(ctx, dockerCLI, id) {
		return err
	}

	if err := service.WaitOnService(ctx, dockerCLI, id, quiet); err != nil {
		return fmt.Errorf("not all tasks of %s have the new value: %w", found.Service.Spec.Name, err)
	}
	return nil
}

// printRotation prints the result, and warns if a stack's file is where the old value came from.
func printRotation(ctx context.Context, dockerCLI command.Cli, kind, name string, r *shoalapi.Rotation) {
	if !r.Updated {
		fmt.Fprintf(dockerCLI.Out(), "%s: no update: it has this content already (version %d)\n", name, r.Version)
		return
	}

	if r.Certificate != nil {
		fmt.Fprintf(dockerCLI.Out(), "%s: version %d\n", name, r.Version)
		edge.PrintCertificate(dockerCLI, r.Certificate)
		return
	}

	fmt.Fprintf(dockerCLI.Out(), "%s: version %d, services updated: %d\n", name, r.Version, len(r.Services))
	for _, id := range r.Services {
		if isOnTrial(ctx, dockerCLI, id) {
			found, _ := dockerCLI.Client().ServiceInspect(ctx, id, client.ServiceInspectOptions{})
			fmt.Fprintf(dockerCLI.Err(), "WARNING: the replicas of %s keep the old value until its canaries\n"+
				"are promoted or rolled back.\n", cmp.Or(found.Service.Spec.Name, id))
		}
	}
	for _, warning := range r.Warnings {
		progress.PrintAdvice(dockerCLI.Err(), "WARNING: "+warning)
	}
	if len(r.Services) == 0 { // as with a deploy key, which is in no file
		return
	}

	owner := labelsOf(ctx, dockerCLI.Client(), kind, r.ID)[convert.LabelNamespace]
	if owner != "" && !r.IsGenerated {
		fmt.Fprintf(dockerCLI.Err(), "WARNING: the files of stack %s may still have the old value: put the new one\n"+
			"there before the next deploy.\n", owner)
	}
}

// isOnTrial reports whether the service is known to await the promotion of canaries, so that no replica is updated.
func isOnTrial(ctx context.Context, dockerCLI command.Cli, id string) bool {
	trial, _ := canary.Fetch(ctx, dockerCLI, id)
	return trial != nil && trial.Promotion == ""
}

// labelsOf returns the labels of a secret or config, or nil if they cannot be read.
func labelsOf(ctx context.Context, api client.APIClient, kind, id string) map[string]string {
	if kind == "secret" {
		found, _ := api.SecretInspect(ctx, id, client.SecretInspectOptions{})
		return found.Secret.Spec.Labels
	}

	found, _ := api.ConfigInspect(ctx, id, client.ConfigInspectOptions{})
	return found.Config.Spec.Labels
}

func readFile(name string, stdin io.Reader) ([]byte, error) {
	if name == "-" {
		return textfile.ReadAll(stdin, name, maxFileSize)
	}
	return textfile.ReadBytes(name, maxFileSize)
}

func newVersionsCommand(dockerCLI command.Cli, kind string, pattern shoalapi.Pattern) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:                   "versions [OPTIONS] " + strings.ToUpper(kind),
		Short:                 "List the versions of a " + kind + ", newest first",
		Args:                  cli.ExactArgs(1),
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			var all []shoalapi.FileVersion
			path := pattern.For(args[0])
			body, err := daemon.GetJSON(cmd.Context(), dockerCLI, path, &all)
			if err != nil {
				return err
			}

			return daemon.Print(dockerCLI, format, body, func(w io.Writer) {
				tw := daemon.NewTable(w, 10, "VERSION", "NAME", "ID", "CREATED", "SERVICES")
				for _, v := range all {
					age := units.HumanDuration(time.Since(v.CreatedAt))
					services := strings.Join(v.Services, ", ")
					fmt.Fprintf(tw, "%d\t%s\t%s\t%s ago\t%s\n", v.Version, v.Name, v.ID, age, services)
				}

				_ = tw.Flush() // w is a buffer
			}, all...)
		},
	}
	daemon.AddFormatFlag(cmd, &format)
	return cmd
}
