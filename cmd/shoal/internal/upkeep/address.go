package upkeep

import (
	"context"
	"fmt"
	"net/http"
	"net/url"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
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
	path := "/shoal/v1/swarm/address?" + url.Values{"advertise": {addr}}.Encode()
	resp, err := daemon.Do(ctx, dockerCLI, http.MethodPost, path, "", nil)
	if err != nil {
		return err
	}
	fmt.Fprintln(dockerCLI.Out(), "This manager now advertises its new address.")
	return resp.Body.Close()
}
