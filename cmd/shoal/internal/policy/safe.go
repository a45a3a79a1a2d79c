package policy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// minSafeQuota leaves room for eight tasks on a small server. A quota counts limits, which few tasks use up.
const minSafeQuota = 4 << 30

// SafeFlag is the flag --safe-policy of a command that grants roles.
type SafeFlag struct{ isSet bool }

// AddTo adds the flag to a command's flags.
func (f *SafeFlag) AddTo(flags *pflag.FlagSet) {
	flags.BoolVar(&f.isSet, "safe-policy", false,
		"Give the role's stacks a policy: resource limits, workers only, no published ports, no private addresses")
}

// Grant calls grant, which gives somebody the roles. With the flag, it first creates a policy for their stacks that have
// none, so that the roles never exist without one. If a step fails, it removes these policies again.
func (f *SafeFlag) Grant(ctx context.Context, dockerCLI command.Cli, roles []string, grant func() error) error {
	if !f.isSet {
		return grant()
	}

	missing, err := planSafePolicies(ctx, dockerCLI, roles)
	if err != nil {
		return fmt.Errorf("--safe-policy: %w", err)
	}

	for i, spec := range missing {
		request := shoalapi.PolicyRequest{PolicySpec: spec}
		if err := daemon.SendJSON(ctx, dockerCLI, http.MethodPost, shoalapi.PathPolicies, request, nil); err != nil {
			err = fmt.Errorf("--safe-policy: %w\nTo choose other settings, use 'shoal policy set'", err)
			return errors.Join(err, removeCreated(ctx, dockerCLI, missing[:i]))
		}
	}
	if err := grant(); err != nil {
		return errors.Join(err, removeCreated(ctx, dockerCLI, missing))
	}

	for _, spec := range missing {
		reportCreated(ctx, dockerCLI, spec)
	}
	return nil
}

// planSafePolicies returns the policies that the roles lack, and says what their existing policies leave open.
func planSafePolicies(ctx context.Context, dockerCLI command.Cli, roles []string) ([]cluster.PolicySpec, error) {
	grants, err := cluster.ParseGrants(roles...)
	if err != nil {
		return nil, err
	}

	grants = slices.DeleteFunc(grants, func(g cluster.Grant) bool {
		return g.Role() == cluster.RoleViewer || g.Role() == cluster.RoleVisitor
	})
	if len(grants) == 0 || slices.ContainsFunc(grants, func(g cluster.Grant) bool { return patternOf(g) == "" }) {
		return nil, errors.New("give roles that deploy certain stacks,\n" +
			"such as operator:shop, operator:shop* or previewer:shop")
	}

	all, err := fetchAll(ctx, dockerCLI)
	if err != nil {
		return nil, err
	}

	nodes, err := dockerCLI.Client().NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return nil, err
	}

	var missing []cluster.PolicySpec
	for _, g := range grants {
		safe := newSafePolicy(patternOf(g), nodes.Items)
		if existing := findPolicyOf(all, g); existing != nil {
			warnOfOpenSettings(dockerCLI, existing, &safe)
			continue
		}

		missing = append(missing, safe)
		all = append(all, shoalapi.Policy{PolicySpec: safe})
	}
	return missing, nil
}

// patternOf returns the pattern of the stacks that a grant deploys, or "" if no pattern sets them apart from all others.
func patternOf(g cluster.Grant) string {
	_, stacks, _ := strings.Cut(string(g), ":")
	switch {
	case stacks == "" || stacks == "*":
		return ""
	case g.Role() == cluster.RoleOperator:
		return stacks
	case g.Role() == cluster.RolePreviewer && !strings.Contains(stacks, "*"):
		return cluster.PreviewStack(stacks, "*")
	}
	return ""
}

// findPolicyOf returns a policy for all that a grant deploys, or nil. Previews inherit their parent's.
func findPolicyOf(all []shoalapi.Policy, g cluster.Grant) *cluster.PolicySpec {
	_, stacks, _ := strings.Cut(string(g), ":")
	for _, p := range all {
		if p.Covers(cmp.Or(stacks, "*")) || p.Stacks == patternOf(g) {
			return &p.PolicySpec
		}
	}
	return nil
}

func newSafePolicy(pattern string, nodes []swarm.Node) cluster.PolicySpec {
	spec := cluster.PolicySpec{
		Stacks:  pattern,
		Default: cluster.Amounts{NanoCPUs: 1e9, MemoryBytes: 512 << 20, Pids: 1000},
		Ports:   []string{cluster.PolicyNone},
		Egress:  "public",
	}

	// A worker that is down counts, or a reboot would decide whether the stack may run on the managers.
	workers := slices.DeleteFunc(slices.Clone(nodes), func(n swarm.Node) bool { return n.Spec.Role != swarm.NodeRoleWorker })
	if len(workers) > 0 {
		spec.Constraints, nodes = []string{"node.role==worker"}, workers
	}

	var memory int64
	for _, n := range nodes {
		memory += n.Description.Resources.MemoryBytes
	}
	spec.Total.MemoryBytes = max(memory>>30<<30, minSafeQuota) // in whole GiB
	return spec
}

func warnOfOpenSettings(dockerCLI command.Cli, existing, safe *cluster.PolicySpec) {
	var open []string
	for i, s := range existing.Settings() {
		if s.Value == "" && safe.Settings()[i].Value != "" {
			open = append(open, "--"+s.Name)
		}
	}

	if len(open) > 0 {
		printNote(dockerCLI, "WARNING: policy %s already exists and stays as it is. It lacks %s: see 'shoal policy set'.",
			existing.Stacks, strings.Join(open, ", "))
	}
}

func removeCreated(ctx context.Context, dockerCLI command.Cli, created []cluster.PolicySpec) error {
	for _, spec := range created {
		if err := removePolicy(ctx, dockerCLI, spec.Stacks); err != nil {
			return fmt.Errorf("the new policy %s is left: %w", spec.Stacks, err)
		}
	}
	return nil
}

func reportCreated(ctx context.Context, dockerCLI command.Cli, spec cluster.PolicySpec) {
	if !dryrun.IsActive(dockerCLI) { // which lists the settings itself
		fmt.Fprintf(dockerCLI.Err(), "Created policy %s, which 'shoal policy set' changes:\n", spec.Stacks)
		for _, s := range spec.Settings() {
			if s.Value != "" {
				fmt.Fprintf(dockerCLI.Err(), "  --%s %s\n", s.Name, s.Value)
			}
		}
	}

	// An error here must not keep a new token from being printed.
	stored, err := fetchCovering(ctx, dockerCLI, spec.Stacks)
	if err != nil {
		printNote(dockerCLI, "WARNING: cannot tell which services are outside the policy: %v", err)
	}
	warnOfOutside(dockerCLI, stored)
}

// NoteUnbounded says which of the roles deploy stacks that have no policy. It says nothing if the daemon knows no
// policies.
func NoteUnbounded(ctx context.Context, dockerCLI command.Cli, roles []string) {
	all, err := fetchAll(ctx, dockerCLI)
	if err != nil {
		return
	}

	risks := map[cluster.Role]string{
		cluster.RoleOperator:  "its tasks may take all memory and CPUs of any node, and connect anywhere",
		cluster.RolePreviewer: "its tasks and builds may run on any node, including the managers",
	}

	grants, _ := cluster.ParseGrants(roles...) // the daemon has accepted them
	for _, g := range grants {
		if risk := risks[g.Role()]; risk != "" && findPolicyOf(all, g) == nil {
			printNote(dockerCLI, "No policy covers the role %s: %s. Use --safe-policy, or see 'shoal policy set --help'.",
				g, risk)
		}
	}
}
