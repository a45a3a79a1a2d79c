package stack

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/textfile"
	"shoal.dev/shoal/internal/lib/timespec"
)

func newMaintenanceCommand(dockerCLI command.Cli) *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "maintenance [OPTIONS] STACK",
		Short: "Show a maintenance page on a stack's routes, or end that",
		Long: `Put a stack into maintenance: the edge responds to its routes with status 503
and a maintenance page. The tasks keep running. Deploys, rollbacks and the
stack's removal do not end the maintenance. Published ports are not affected.

The addresses in --allow still get through, and so do operators who sign in.
Omitted options keep the values of the last maintenance, and the value "none"
empties --page and --allow.`,
		Example: `  shoal stack maintenance shop --page back-soon.html --allow 203.0.113.7
  shoal stack maintenance shop --off`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			request, err := readMaintenanceFlags(cmd.Flags())
			if err != nil {
				return err
			}

			var state shoalapi.StackMaintenance
			path := shoalapi.PathStackMaintenance.For(args[0])
			if err := daemon.SendJSON(cmd.Context(), dockerCLI, http.MethodPost, path, request, &state); err != nil {
				return daemon.WithoutPreamble(err)
			}

			for _, warning := range state.Warnings {
				fmt.Fprintln(dockerCLI.Err(), progress.Wrap("WARNING: "+daemon.Printable(warning), "  "))
			}

			if !state.IsOn {
				fmt.Fprintf(dockerCLI.Out(), "Stack %s is not in maintenance.\n", args[0])
				if request.Page != nil || request.Allow != nil || request.RetryAfter != nil {
					fmt.Fprintln(dockerCLI.Out(), "The settings are saved for its next maintenance or restore.")
				}
				return nil
			}

			fmt.Fprintf(dockerCLI.Out(), "Stack %s is in maintenance.\n", args[0])
			stack, _ := observe.Inspect(cmd.Context(), dockerCLI, args[0]) // the maintenance has begun in any case
			fmt.Fprint(dockerCLI.Out(), observe.DescribeMaintenance(args[0], state, stack.Services))
			return nil
		},
	})

	flags := cmd.Flags()
	flags.String("page", "", "Show this HTML `file` instead of a plain page")
	flags.StringSlice("allow", nil, "Let the clients with this `address` or subnet through")
	flags.Var(timespec.NewFlag(new(time.Duration), cluster.DefaultRetryAfter), "retry-after",
		"Tell clients to try again after this time")
	flags.Bool("off", false, "End the maintenance")
	return cmd
}

func readMaintenanceFlags(flags *pflag.FlagSet) (shoalapi.StackMaintenanceRequest, error) {
	r := shoalapi.StackMaintenanceRequest{IsOn: !isSet(flags, "off")}
	if flags.Changed("page") {
		page, err := readMaintenancePage(flags.Lookup("page").Value.String())
		if err != nil {
			return r, fmt.Errorf("invalid --page: %w", err)
		}
		r.Page = &page
	}

	if flags.Changed("allow") {
		entries, _ := flags.GetStringSlice("allow") // the flag has that type
		subnets, err := readSubnets(entries)
		if err != nil {
			return r, fmt.Errorf("invalid --allow: %w", err)
		}
		r.Allow = &subnets
	}

	if flags.Changed("retry-after") {
		after, err := timespec.Duration(flags.Lookup("retry-after").Value.String())
		if err != nil {
			return r, fmt.Errorf("invalid --retry-after: %w", err)
		}
		r.RetryAfter = &after
	}
	return r, nil
}

func readMaintenancePage(path string) (string, error) {
	if path == clearValue {
		return "", nil
	}

	page, err := textfile.Read(path, cluster.MaxMaintenancePage)
	if err == nil && strings.TrimSpace(page) == "" {
		return "", fmt.Errorf("%s is empty: for the plain page, give --page none", path)
	}
	return page, err
}

// readSubnets returns an empty list, and not nil, for "none".
func readSubnets(entries []string) ([]netip.Prefix, error) {
	subnets := []netip.Prefix{}
	if len(entries) == 0 {
		return nil, errors.New("it has no value")
	}
	if len(entries) == 1 && entries[0] == clearValue {
		return subnets, nil
	}

	for _, entry := range entries {
		subnet, err := httproute.ParseSubnet(strings.TrimSpace(entry))
		if err != nil {
			return nil, err
		}
		subnets = append(subnets, subnet)
	}
	return subnets, nil
}
