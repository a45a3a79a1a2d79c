package policy

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// AddSafeFlag adds --safe-policy to a command that gives a stack an operator. choice stays nil without the flag.
func AddSafeFlag(flags *pflag.FlagSet, choice **bool) {
	flags.BoolFunc("safe-policy", "Limit the stack's resources, nodes, ports and outbound access "+
		"(default for a new stack's first operator)", func(value string) error {
		isWanted, err := strconv.ParseBool(value)
		*choice = &isWanted
		return err
	})
}

// ReportGrant calls grant, which assigns the roles, and prints which of their stacks have gained or still lack a
// policy. choice is the value of --safe-policy.
func ReportGrant(ctx context.Context, dockerCLI command.Cli, roles []string, choice *bool, grant func() error) error {
	before, err := fetchAll(ctx, dockerCLI)
	if err != nil {
		return err
	}
	if err := grant(); err != nil {
		return err
	}

	// An error here must not keep a new token from being printed.
	after, err := fetchAll(ctx, dockerCLI)
	if err != nil {
		printNote(dockerCLI, "WARNING: cannot tell whether a policy was created: %v", err)
		return nil
	}

	var reported []string
	grants, _ := cluster.ParseGrants(roles...) // the daemon has accepted them
	for _, g := range grants {
		risk, p := risks[g.Role()], findPolicyOf(after, g)
		switch {
		case risk == "":
		case p == nil && choice == nil:
			printNote(dockerCLI,
				"No policy covers the role %s: %s. Use --safe-policy, or see 'shoal policy set --help'.", g, risk)
		case p == nil || slices.Contains(reported, p.Stacks):
		case findPolicyOf(before, g) == nil:
			reported = append(reported, p.Stacks)
			reportCreated(dockerCLI, p)
		case choice != nil && *choice:
			warnOfOpenSettings(ctx, dockerCLI, p)
		}
	}
	return nil
}

// risks describes what each deploying role can do on a stack without a policy.
var risks = map[cluster.Role]string{
	cluster.RoleOperator:  "its tasks may take all memory and CPUs of any node, and connect anywhere",
	cluster.RolePreviewer: "its tasks and builds may run on any node, including the managers",
}

// findPolicyOf returns a policy for all that a grant deploys, or nil.
func findPolicyOf(all []shoalapi.Policy, g cluster.Grant) *shoalapi.Policy {
	for _, p := range all {
		if p.CoversGrant(g) {
			return &p
		}
	}
	return nil
}

func warnOfOpenSettings(ctx context.Context, dockerCLI command.Cli, existing *shoalapi.Policy) {
	var nodes []swarm.Node // without them, the warning only omits the constraint
	if listed, err := dockerCLI.Client().NodeList(ctx, client.NodeListOptions{}); err == nil {
		nodes = listed.Items
	}

	var open []string
	safe := cluster.SafePolicy(existing.Stacks, nodes)
	for i, s := range existing.Settings() {
		if s.Value == "" && safe.Settings()[i].Value != "" {
			open = append(open, "--"+s.Name)
		}
	}

	if len(open) > 0 {
		printNote(dockerCLI,
			"WARNING: policy %s already exists and stays as it is. It lacks %s: see 'shoal policy set'.",
			existing.Stacks, strings.Join(open, ", "))
	}
}

func reportCreated(dockerCLI command.Cli, p *shoalapi.Policy) {
	if !dryrun.IsActive(dockerCLI) { // which lists the settings itself
		fmt.Fprintf(dockerCLI.Err(), "Created policy %s, which 'shoal policy set' changes:\n", p.Stacks)
		for _, s := range p.Settings() {
			if s.Value != "" {
				fmt.Fprintf(dockerCLI.Err(), "  --%s %s\n", s.Name, s.Value)
			}
		}
	}
	warnOfOutside(dockerCLI, *p)
}
