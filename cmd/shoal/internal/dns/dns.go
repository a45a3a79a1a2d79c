// Package dns adds `dns add`, `rm`, `reclaim`, `zones` and `ls`, which manage the zones in which the swarm publishes
// its services' names. The daemon checks all settings.
package dns

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
)

const originNotice = `Names below a proxied wildcard are proxied too. That serves only HTTP, and by default only one
level below the zone. 'shoal dns ls' marks such names.
The public TXT record _shoal.NAME shows the swarm's addresses, even if Cloudflare proxies NAME.
If all your sites are proxied, keep visitors from bypassing Cloudflare:
  shoal edge enable --from cloudflare --trusted-proxy cloudflare`

// AddCommands adds `dns` to root.
func AddCommands(root *cobra.Command, dockerCLI command.Cli) {
	root.AddCommand(daemon.NewManagerGroup(dockerCLI, "dns", "Manage public DNS records and DNS failover",
		newAddCommand(dockerCLI), newRemoveCommand(dockerCLI), newReclaimCommand(dockerCLI),
		newListCommand(dockerCLI), newZonesCommand(dockerCLI)))
}

func fetchStatus(ctx context.Context, dockerCLI command.Cli) (*cluster.DNSStatus, []byte, error) {
	var status cluster.DNSStatus
	body, err := daemon.GetJSON(ctx, dockerCLI, shoalapi.PathDNS, &status)
	return &status, body, err
}

func newAddCommand(dockerCLI command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add [OPTIONS] ZONE",
		Short: "Add a DNS zone, or change its settings",
		Long: `Let Shoal manage records in a DNS zone. Shoal publishes the addresses of
services that have --dns-name, and answers DNS challenges for certificates.

PROVIDER    --server                        CREDENTIALS
cloudflare  none                            --secret, with an API token
rfc2136     HOST[:PORT] of the primary      --secret, as tsig-keygen prints it
route53     ID of the zone (optional)       the managers' IAM role
webhook     URL of an external-dns webhook  the webhook's own

Run the command again to change settings. Omitted options keep their values,
and "" resets an option.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runAdd(cmd.Context(), dockerCLI, args[0], cmd.Flags())
		},
	}

	flags := cmd.Flags()
	flags.String("provider", "", `DNS provider ("cloudflare", "rfc2136", "route53", "webhook")`)
	flags.String("server", "", "Name server, zone ID or webhook URL, depending on the provider")
	flags.String("secret", "", "Secret that holds the TSIG key or the API token")
	flags.String("site", "", `Name of this cluster, if several clusters share the zone (default "default")`)
	flags.StringSlice("address", nil,
		"Publish this `list` of addresses, or a host name's addresses, instead of the managers' addresses")
	flags.String("ttl", "",
		"The `duration` for which records are cached, and a failed cluster stays in DNS (default 1m)")
	flags.Bool("standby", false, "Publish this cluster's addresses only while no other cluster serves the name")
	return cmd
}

func runAdd(ctx context.Context, dockerCLI command.Cli, zone string, flags *pflag.FlagSet) error {
	spec, err := fetchSpec(ctx, dockerCLI, zone)
	if err != nil {
		return err
	}
	if err := applyFlags(&spec, flags); err != nil {
		return err
	}

	if err := daemon.SendJSON(ctx, dockerCLI, http.MethodPost, shoalapi.PathDNSZones, spec, nil); err != nil {
		return err
	}

	fmt.Fprintln(dockerCLI.Out(), spec.Name)
	if strings.EqualFold(spec.Provider, cluster.ProviderCloudflare) {
		fmt.Fprintln(dockerCLI.Err(), originNotice)
	}
	return nil
}

// fetchSpec returns a zone's settings, which have only a name if the zone is new.
func fetchSpec(ctx context.Context, dockerCLI command.Cli, zone string) (spec cluster.DNSZoneSpec, err error) {
	spec.Name, err = cluster.ParseZoneName(zone)
	if err != nil {
		return spec, err
	}

	status, _, err := fetchStatus(ctx, dockerCLI)
	if i := slices.IndexFunc(status.Zones, func(z cluster.DNSZoneSpec) bool { return z.Name == spec.Name }); i >= 0 {
		spec = status.Zones[i]
	}

	return spec, err
}

func applyFlags(spec *cluster.DNSZoneSpec, flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		switch value := strings.TrimSpace(f.Value.String()); f.Name {
		case "provider":
			spec.Provider = value
		case "server":
			spec.Server = value
		case "secret":
			spec.Secret = value
		case "site":
			spec.Site = value
		case "address":
			spec.Addresses = f.Value.(pflag.SliceValue).GetSlice()
		case "standby":
			spec.Standby = value == "true"
		case "ttl":
			spec.TTL, err = parseTTL(value)
		}
	})
	return err
}

// parseTTL reads a duration or, as in a zone file, a number of seconds. It returns 0, the default, only for "".
func parseTTL(text string) (time.Duration, error) {
	ttl, _ := timespec.Duration(text)
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
		ttl = time.Duration(seconds) * time.Second
	}
	if ttl == 0 && text != "" {
		return 0, fmt.Errorf("invalid TTL %q: give a duration such as 30s or 5m", text)
	}
	return ttl, nil
}

func newRemoveCommand(dockerCLI command.Cli) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:     "rm [OPTIONS] ZONE",
		Aliases: []string{"remove"},
		Short:   "Stop managing a DNS zone",
		Args:    cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			zone, err := cluster.ParseZoneName(args[0])
			if err != nil {
				return err
			}

			path := fmt.Sprintf("%s?force=%t", shoalapi.PathDNSZone.For(zone), force)
			resp, err := daemon.Do(cmd.Context(), dockerCLI, http.MethodDelete, path, "", nil)
			if err != nil {
				return err
			}

			fmt.Fprintln(dockerCLI.Out(), zone)
			return resp.Body.Close()
		},
	}

	cmd.Flags().BoolVarP(&force, "force", "f", false, "Leave the swarm's DNS records in the zone")
	return cmd
}

func newReclaimCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "reclaim NAME [NAME...]",
		Short: "Take DNS names back from a standby cluster",
		Long: `Take DNS names back from a standby cluster that has taken them over.

Run the command on the primary cluster. It copies no data: what visitors have
written to the standby's volumes stays there.`,
		Args: cli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			for _, name := range names {
				path := shoalapi.PathDNSReclaim.For(name)
				if err := daemon.SendJSON(cmd.Context(), dockerCLI, http.MethodPost, path, struct{}{}, nil); err != nil {
					return err
				}
				fmt.Fprintln(dockerCLI.Out(), name)
			}
			return nil
		},
	}
}
