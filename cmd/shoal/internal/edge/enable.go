package edge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/doctor"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// letsEncrypt is the default authority. Only the client has a default, so a daemon contacts none unasked.
	letsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

	// startTimeout is how long `enable` waits for the nodes to serve, and problemTimeout for one that reports a
	// failure or has not connected yet.
	startTimeout      = 15 * time.Second
	problemTimeout    = 5 * time.Second
	startPollInterval = 100 * time.Millisecond
)

func newEnableCommand(dockerCLI command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "enable [OPTIONS]",
		Short: "Start the reverse proxy, or change its settings",
		Long: `Start the edge, Shoal's reverse proxy, on ports 80 and 443 of the managers.
The edge routes requests to services that have --http or Traefik labels. If
such a service already exists and does not publish a port, it gets a rolling
update.

The first time, the command lists the sites that the edge would serve, and
asks. A service that you decline gets the label shoal.edge=false, also at
later deploys, until you give it shoal.edge=true.

Shoal requests and renews certificates automatically. By enabling the edge you
accept the terms of the certificate authority.

Run the command again to change settings, or to retry failed certificate
requests at once. Omitted options keep their values, and "" resets an option.`,
		RunE: func(cmd *cobra.Command, _ []string) error { return runEnable(cmd.Context(), dockerCLI, cmd.Flags()) },
	}

	flags := cmd.Flags()
	flags.String("email", "", "Contact address for the certificate authority")
	flags.String("ca", "", "`URL` of an ACME directory (default Let's Encrypt)")
	flags.String("ca-cert", "", "PEM `file` with the root certificate of a private ACME server")
	flags.String("eab-kid", "", "Key `ID` for external account binding, if the certificate authority requires it")
	flags.String("eab-secret", "", "The `secret` with the HMAC key for external account binding")
	flags.StringArray("constraint", nil, "Run on the nodes that match this placement `rule` instead of on the managers")
	flags.StringSlice("trusted-proxy", nil,
		"Accept X-Forwarded-* and the PROXY protocol from these `subnets`, or the client's address from \"cloudflare\"")
	daemon.AddFromFlag(flags)
	flags.String("traefik-config", "", "Read Traefik's NAME@file middlewares from this swarm `config`")
	flags.StringSlice("http-entrypoint", nil, "Additional Traefik entry point `names` for port 80")
	flags.StringSlice("https-entrypoint", nil, "Additional Traefik entry point `names` for port 443")
	flags.String("dns-server", "", "Check names with the DNS server at this `address`")
	flags.Bool("skip-dns-check", false, "Request certificates without checking that DNS points to the edge")
	flags.String("access-log", "", "Which `requests` to log: all, errors or off (a new edge logs all)")
	flags.Bool("log-addresses", false, "Log full client IP addresses instead of their /24 or /48")
	flags.StringSlice("skip", nil, "Keep this `service` off the edge")
	flags.BoolP("yes", "y", false, "Serve the existing sites without asking")
	return cmd
}

func runEnable(ctx context.Context, dockerCLI command.Cli, flags *pflag.FlagSet) error {
	status, _, err := fetchStatus(ctx, dockerCLI, shoalapi.PathEdge)
	if err != nil {
		return err
	}

	if status.Enabled && status.Spec.Email == "" && !flags.Changed("email") { // only an admin gets the settings
		return errors.New("changing the edge requires the admin role")
	}

	spec, err := applyFlags(status.Spec, flags)
	if err != nil {
		return err
	}

	if err := daemon.ApplyFromFlag(flags, &spec.From); err != nil {
		return err
	}

	spec.Skipped, _ = flags.GetStringSlice("skip")
	if isFirstTime := !status.Enabled && status.Spec.Email == ""; isFirstTime {
		yes, _ := flags.GetBool("yes")
		declined, err := confirmSites(ctx, dockerCLI, spec.Skipped, yes)
		if err != nil {
			return err
		}
		spec.Skipped = append(spec.Skipped, declined...)
	}

	if err := daemon.SendJSON(ctx, dockerCLI, http.MethodPost, shoalapi.PathEdgeEnable, spec, nil); err != nil {
		return err
	}

	for _, service := range spec.Skipped {
		fmt.Fprintf(dockerCLI.Out(), "Service %s stays off the edge until it has the label shoal.edge=true.\n", service)
	}
	daemon.WarnOfDropped(dockerCLI.Err(), "constraint", status.Spec.Constraints, spec.Constraints)

	admitsAuthority := func(entry string) bool { return entry == "any" || entry == "cloudflare" }
	if flags.Changed("from") && !slices.ContainsFunc(spec.From.Entries(), admitsAuthority) {
		fmt.Fprintln(dockerCLI.Err(), "WARNING: an authority that is not on the list cannot check names over HTTP.\n"+
			"  Give it a zone with 'shoal dns add', or use 'shoal edge cert add'.")
	}

	return reportStart(ctx, dockerCLI)
}

// applyFlags returns spec with the options that the user gave.
func applyFlags(spec cluster.EdgeSpec, flags *pflag.FlagSet) (cluster.EdgeSpec, error) {
	var errs []error
	flags.Visit(func(f *pflag.Flag) {
		if err := applyFlag(&spec, f); err != nil {
			errs = append(errs, fmt.Errorf("--%s: %w", f.Name, err))
		}
	})

	if spec.Email == "" {
		errs = append(errs, errors.New("the certificate authority needs a contact: add --email ADDRESS"))
	}

	spec.CA = cmp.Or(spec.CA, letsEncrypt)
	return spec, errors.Join(errs...)
}

func applyFlag(spec *cluster.EdgeSpec, f *pflag.Flag) (err error) {
	switch value := strings.TrimSpace(f.Value.String()); f.Name {
	case "email":
		spec.Email = value
	case "ca":
		spec.CA = value
	case "ca-cert":
		spec.CACert, err = daemon.ReadCertificates(value)
	case "eab-kid":
		spec.EABKeyID = value
	case "eab-secret":
		spec.EABSecret = value

	case "constraint":
		spec.Constraints = listOf(f)
	case "trusted-proxy":
		spec.TrustedProxies, spec.TrustCloudflare, err = parseProxies(listOf(f))

	case "traefik-config":
		spec.TraefikConfig = value
	case "http-entrypoint":
		spec.EntryPoints.HTTP = listOf(f)
	case "https-entrypoint":
		spec.EntryPoints.HTTPS = listOf(f)

	case "access-log":
		spec.AccessLog = httproute.LogMode(cmp.Or(value, string(httproute.LogAll)))
	case "log-addresses":
		spec.LogAddresses = value == "true"

	case "dns-server":
		spec.DNSServer, err = parseDNSServer(value)
	case "skip-dns-check":
		spec.SkipDNSCheck = value == "true"
	}

	return err
}

func listOf(f *pflag.Flag) []string {
	return slices.DeleteFunc(f.Value.(pflag.SliceValue).GetSlice(), func(s string) bool { return s == "" })
}

func parseProxies(list []string) (subnets []netip.Prefix, cloudflare bool, err error) {
	for _, text := range list {
		text = strings.TrimSpace(text)
		if strings.EqualFold(text, "cloudflare") {
			cloudflare = true
			continue
		}

		subnet, err := httproute.ParseSubnet(text)
		if err != nil {
			return nil, false, fmt.Errorf(`%w, nor "cloudflare"`, err)
		}
		subnets = append(subnets, subnet)
	}
	return subnets, cloudflare, nil
}

func parseDNSServer(text string) (netip.AddrPort, error) {
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.AddrPortFrom(addr, 53), nil
	}

	server, err := netip.ParseAddrPort(text)
	if err != nil && text != "" {
		return server, fmt.Errorf("%q is not an address such as 192.0.2.53 or 192.0.2.53:5353", text)
	}

	return server, nil
}

// reportStart waits for the nodes, and prints which of them serve. It fails if any does not.
func reportStart(ctx context.Context, dockerCLI command.Cli) error {
	status, err := waitForNodes(ctx, dockerCLI)
	if err != nil {
		return fmt.Errorf("the edge is enabled, but its state is unknown: %w", err)
	}

	for _, warning := range status.Warnings {
		fmt.Fprintln(dockerCLI.Err(), daemon.Printable(warning))
	}

	doctor.WarnOfClosedEdge(ctx, dockerCLI, status.Nodes)

	var serving []string
	for _, n := range status.Nodes {
		if n.Problem == "" {
			serving = append(serving, daemon.Printable(n.Hostname))
		}
	}

	if len(serving) > 0 {
		fmt.Fprintf(dockerCLI.Out(), "Serving ports 80 and 443 on %s.\nCertificates come from %s.\n",
			strings.Join(serving, ", "), strings.Replace(status.Spec.CA, letsEncrypt, "Let's Encrypt", 1))
	}
	if problems := nodeProblems(status); len(problems) > 0 {
		return errors.New("the edge is enabled, and keeps trying where it fails:\n" + strings.Join(problems, "\n"))
	}

	return nil
}

func waitForNodes(ctx context.Context, dockerCLI command.Cli) (*cluster.EdgeStatus, error) {
	began := time.Now()
	starting := func(n cluster.EdgeNode) bool {
		waited := time.Since(began)
		return n.Problem == httproute.Starting && waited < startTimeout || n.Problem != "" && waited < problemTimeout
	}

	for {
		status, _, err := fetchStatus(ctx, dockerCLI, checkPath)
		if err != nil || !slices.ContainsFunc(status.Nodes, starting) {
			return status, err
		}

		if err := wait.Sleep(ctx, startPollInterval); err != nil {
			return nil, err
		}
	}
}
