package policy

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// unrestricted is the value with which a flag lifts its setting.
const unrestricted = "any"

func newSetCommand(dockerCLI command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set [OPTIONS] PATTERN",
		Short: "Create or change the policy for one or more stacks",
		Long: `Create or change the policy for a stack, or for all stacks that match a
pattern such as 'shop*'. Omitted options keep their values, and the value
"any" removes a restriction.

--host-paths gives files and folders of the nodes to everybody who can deploy
these stacks, including their operators. The value "none" withdraws them.

The command does not restart tasks. The policy applies to an existing service
at its next update, or when you run 'shoal policy apply'.`,
		Example: `  shoal policy set 'shop*' --default-memory 256M --total-memory 4G
  shoal policy set 'shop*' --constraint node.role==worker --egress public
  shoal policy set 'shop*' --hosts '*.shop.example.com' --ports 8000-8099
  shoal policy set shop --host-paths /srv/uploads:rw,/srv/geoip:ro`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			edit := func(spec *cluster.PolicySpec) error { return readFlags(cmd.Flags(), spec) }
			return runSet(cmd.Context(), dockerCLI, args[0], edit)
		},
	}

	flags := cmd.Flags()
	for _, r := range cluster.Resources {
		flags.String("default-"+r.Name, "", "The `limit` of "+r.Title+" for a task without one")
		flags.String("total-"+r.Name, "", "The `sum` of all tasks' limits of "+r.Title)
	}
	flags.StringSlice("constraint", nil, "A `rule` for the nodes of tasks and builds")
	flags.StringSlice("hosts", nil, "A `list` of host names for routes, or none")
	flags.StringSlice("ports", nil, "A `list` of ports and ranges to publish, or none")
	flags.StringArray("egress", nil,
		"Outbound access for tasks and builds: a `list` in the format of the label shoal.egress")
	flags.StringSlice(cluster.PolicyHostPaths, nil,
		"Host paths that the stacks' operators may mount: a `list` of PATH:ro and PATH:rw, or none")
	return cmd
}

// readFlags changes the settings of spec that the user has named.
func readFlags(flags *pflag.FlagSet, spec *cluster.PolicySpec) error {
	if !slices.ContainsFunc(spec.Settings(), func(s cluster.PolicySetting) bool { return flags.Changed(s.Name) }) {
		return errors.New("name a setting, such as --default-memory 256M: see 'shoal policy set --help'")
	}

	if err := readHostPaths(flags, spec); err != nil {
		return err
	}

	// An unset variable in a script must not lift a restriction.
	for _, s := range spec.Settings() {
		if f := flags.Lookup(s.Name); f.Changed && f.Value.String() == f.DefValue {
			return fmt.Errorf("invalid --%s \"\": give a value, or %s for no restriction", s.Name, unrestricted)
		}
	}

	for _, r := range cluster.Resources {
		if err := readAmount(flags.Lookup("default-"+r.Name), r, &spec.Default); err != nil {
			return err
		}
		if err := readAmount(flags.Lookup("total-"+r.Name), r, &spec.Total); err != nil {
			return err
		}
	}

	readList(flags, "constraint", &spec.Constraints)
	readList(flags, "hosts", &spec.Hosts)
	readList(flags, "ports", &spec.Ports)
	if lists, _ := flags.GetStringArray("egress"); len(lists) > 0 {
		spec.Egress = strings.Join(lists, ",")
	}
	return nil
}

// readHostPaths differs from readList, since no value grants every path.
func readHostPaths(flags *pflag.FlagSet, spec *cluster.PolicySpec) error {
	if !flags.Changed(cluster.PolicyHostPaths) {
		return nil
	}

	list, _ := flags.GetStringSlice(cluster.PolicyHostPaths)
	if len(list) == 0 || slices.Contains(list, unrestricted) {
		return fmt.Errorf("invalid --%s %q: give paths such as /srv/media:ro, or %s",
			cluster.PolicyHostPaths, strings.Join(list, ","), cluster.PolicyNone)
	}

	spec.HostPaths = list
	return nil
}

func readList(flags *pflag.FlagSet, name string, to *[]string) {
	switch list, _ := flags.GetStringSlice(name); {
	case slices.Equal(list, []string{unrestricted}):
		*to = nil
	case len(list) > 0:
		*to = list
	}
}

func readAmount(f *pflag.Flag, r cluster.Resource, to *cluster.Amounts) error {
	if !f.Changed {
		return nil
	}

	amount, err := parseAmount(r, f.Value.String())
	if err != nil {
		return fmt.Errorf("invalid --%s %q: %w", f.Name, f.Value, err)
	}

	*r.In(to) = amount
	return nil
}

// parseAmount returns 0 only for [unrestricted]. Who writes a total of 0 does not mean "no limit".
func parseAmount(r cluster.Resource, value string) (amount int64, err error) {
	if value == unrestricted {
		return 0, nil
	}

	var example string
	switch r.Name {
	case "memory":
		example = "a size such as 512M"
		amount, err = units.RAMInBytes(value)
	case "cpus":
		example = "a number such as 0.5"
		if cpus, err := strconv.ParseFloat(value, 64); err == nil && 0 < cpus && cpus < 1e9 {
			amount = int64(math.Round(cpus * 1e9))
		}
	default:
		example = "a whole number such as 500"
		amount, err = strconv.ParseInt(value, 10, 64)
	}

	if err != nil || amount <= 0 {
		return 0, fmt.Errorf("give %s, or %s for no limit", example, unrestricted)
	}
	return amount, nil
}

func runSet(ctx context.Context, dockerCLI command.Cli, stacks string, edit func(*cluster.PolicySpec) error) error {
	all, err := fetchAll(ctx, dockerCLI)
	if err != nil {
		return err
	}

	req := shoalapi.PolicyRequest{PolicySpec: cluster.PolicySpec{Stacks: stacks}}
	if i := slices.IndexFunc(all, func(p shoalapi.Policy) bool { return p.Stacks == stacks }); i >= 0 {
		req.PolicySpec, req.Version = all[i].PolicySpec, all[i].Version
	}

	earlier := req.PolicySpec
	if err := edit(&req.PolicySpec); err != nil {
		return err
	}

	if err := daemon.SendJSON(ctx, dockerCLI, http.MethodPost, shoalapi.PathPolicies, req, nil); err != nil {
		return err
	}

	fmt.Fprintln(dockerCLI.Out(), stacks)
	stored, err := fetchCovering(ctx, dockerCLI, stacks)
	if err != nil {
		return fmt.Errorf("the policy is set, but which services are outside it is unknown: %w", err)
	}

	daemon.WarnOfDropped(dockerCLI.Err(), "constraint", earlier.Constraints, stored.Constraints)
	daemon.WarnOfDropped(dockerCLI.Err(), cluster.PolicyHostPaths, earlier.HostPaths, stored.HostPaths)
	warnOfOutside(dockerCLI, stored)
	warnOfWithdrawn(dockerCLI, listWithdrawn(stored))
	for _, warning := range stored.Warnings {
		printNote(dockerCLI, "WARNING: policy %s: %s", stored.Stacks, warning)
	}
	return nil
}

func warnOfOutside(dockerCLI command.Cli, p shoalapi.Policy) {
	outside := listOutside(p)
	if len(outside) == 0 {
		return
	}

	printNote(dockerCLI, "WARNING: the policy does not hold for %s yet:", text.Count(len(outside), "service"))
	for _, s := range outside {
		printNote(dockerCLI, "- %s: %s", s.Name, s.Outside)
	}
	printNote(dockerCLI, "Deploy again, or replace the tasks now: shoal policy apply '%s'", p.Stacks)
}

func listOutside(p shoalapi.Policy) []shoalapi.PolicyService {
	return slices.DeleteFunc(slices.Clone(p.Services), func(s shoalapi.PolicyService) bool { return s.Outside == "" })
}

// listWithdrawn returns a line for each service that mounts a host path which the policy no longer grants.
func listWithdrawn(p shoalapi.Policy) (lines []string) {
	for _, s := range p.Services {
		if len(s.Withdrawn) > 0 {
			lines = append(lines, "- "+s.Name+": "+strings.Join(s.Withdrawn, ", "))
		}
	}
	return lines
}

func warnOfWithdrawn(dockerCLI command.Cli, lines []string) {
	if len(lines) == 0 {
		return
	}

	printNote(dockerCLI, "WARNING: these services keep host paths that are no longer granted:")
	for _, line := range lines {
		printNote(dockerCLI, "%s", line)
	}
	printNote(dockerCLI, "They keep running, and only an admin can change them. "+
		"To end their access, deploy them without the mounts, or remove them.")
}
