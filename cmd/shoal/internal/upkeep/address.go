package upkeep

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const flagAdvertise = "advertise-addr"

// addAdvertiseFlag adds --advertise-addr to `swarm update`. Unlike the command's other flags, it applies to this
// manager rather than the whole swarm.
func addAdvertiseFlag(update *cobra.Command, dockerCLI command.Cli) {
	update.Flags().String(flagAdvertise, "",
		`Change this manager's own advertised address (format: "<ip|interface>[:port]")`)

	run := update.RunE
	update.RunE = func(cmd *cobra.Command, args []string) error {
		f := cmd.Flags().Lookup(flagAdvertise)
		if !f.Changed {
			return run(cmd, args)
		}
		if err := setAdvertiseAddr(cmd.Context(), dockerCLI, f.Value.String()); err != nil {
			return err
		}
		if cmd.Flags().NFlag() > 1 {
			return run(cmd, args)
		}

		return nil
	}
}

func setAdvertiseAddr(ctx context.Context, dockerCLI command.Cli, addr string) error {
	path := shoalapi.PathSwarmAddress + "?" + url.Values{"advertise": {addr}}.Encode()
	resp, err := daemon.Do(ctx, dockerCLI, http.MethodPost, path, "", nil)
	if err != nil {
		return err
	}
	fmt.Fprintln(dockerCLI.Out(), "This manager now advertises its new address.")
	return resp.Body.Close()
}

// addressWarningTimeout bounds the request for the daemon's warnings.
const addressWarningTimeout = 5 * time.Second

// addAddressWarning makes a successful cmd warn if the host does not have the address that it now advertises.
// Docker's responses have no field for that, so the warning comes from the daemon's info.
func addAddressWarning(cmd *cobra.Command, dockerCLI command.Cli) {
	cmd.PostRun = func(cmd *cobra.Command, _ []string) {
		if !cmd.Flags().Changed(flagAdvertise) && !cmd.Flags().Changed("data-path-addr") {
			return
		}

		ctx, cancel := context.WithTimeout(cmd.Context(), addressWarningTimeout)
		defer cancel()

		result, _ := dockerCLI.Client().Info(ctx, client.InfoOptions{}) // the command has succeeded either way
		for _, warning := range result.Info.Warnings {
			if strings.HasPrefix(warning, "WARNING: advertised address ") {
				fmt.Fprintln(dockerCLI.Err(), warning)
			}
		}
	}
}

func printWarnings(w io.Writer, warnings []string) {
	for _, warning := range warnings {
		fmt.Fprintln(w, "WARNING:", warning)
	}
}
