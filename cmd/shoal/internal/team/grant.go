package team

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/policy"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// narrowingClaims are those of GitHub and GitLab that tell a project's branches apart.
var narrowingClaims = []string{
	"sub", "ref", "ref_path", "ref_protected", "environment", "environment_protected", "deployment_tier",
	"workflow_ref", "job_workflow_ref", "ci_config_ref_uri",
	"branchName", "deploymentEnvironmentUuid", "oidc.circleci.com/vcs-ref",
}

type trustOptions struct {
	issuer string
	claims []string
	caFile string
}

func newGrantCommand(dockerCLI command.Cli) *cobra.Command {
	var opts trustOptions
	var safePolicy *bool
	cmd := &cobra.Command{
		Use:   "grant [OPTIONS] NAME ROLE...",
		Short: "Set the roles of a user, OIDC group, mail address or CI job",
		Long: `Replace the roles of a user or of an API token (token:NAME). For single
sign-on, name a group of the OIDC provider (group:GROUP) or a verified mail
address (mail:ADDRESS).

ci:NAME stands for the CI jobs whose ID token comes from --issuer and matches
every --claim. One claim must be repository_id, project_id or sub. Without
these options, an existing ci:NAME keeps its issuer and claims.

` + rolesHelp,
		Args: cli.RequiresMinArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			trust, err := opts.parse()
			if err != nil {
				return err
			}
			if trust != nil && !strings.Contains(args[0], ":") {
				return fmt.Errorf("--issuer and --claim are for a pipeline: name it ci:%s", args[0])
			}

			request := cluster.AccountRequest{
				Name:       args[0],
				Roles:      args[1:],
				CI:         trust,
				SafePolicy: safePolicy,
			}
			return runGrant(cmd.Context(), dockerCLI, request)
		},
	}

	flags := cmd.Flags()
	flags.StringVar(&opts.issuer, "issuer", "", "The `URL` of the CI that signs the ID tokens")
	flags.StringArrayVar(&opts.claims, "claim", nil, "A claim that must match, as `NAME=VALUE`")
	flags.StringVar(&opts.caFile, "issuer-ca-cert", "", "PEM `file` with the issuer's root certificate")
	policy.AddSafeFlag(flags, &safePolicy)
	return cmd
}

// parse returns nil if no option is given.
func (o trustOptions) parse() (_ *cluster.CITrust, err error) {
	if o.issuer == "" && len(o.claims) == 0 && o.caFile == "" {
		return nil, nil
	}

	issuer := strings.TrimSuffix(strings.TrimSpace(o.issuer), discoveryPath)
	trust := &cluster.CITrust{Issuer: issuer, Claims: map[string]string{}}
	for _, claim := range o.claims {
		name, value, _ := strings.Cut(claim, "=")
		name = strings.TrimSpace(name)
		if _, isRepeated := trust.Claims[name]; isRepeated {
			return nil, fmt.Errorf("the claim %s is given twice: make a grant for each value", name)
		}
		trust.Claims[name] = strings.TrimSpace(value)
	}

	trust.CACert, err = daemon.ReadCertificates(o.caFile)
	if err != nil {
		return nil, err
	}
	return trust, trust.Validate()
}

func runGrant(ctx context.Context, dockerCLI command.Cli, request cluster.AccountRequest) error {
	earlier, err := fetchClaimNames(ctx, dockerCLI, request)
	if err != nil {
		return err
	}

	var revocation shoalapi.Revocation
	grant := func() (err error) {
		revocation, err = revoke(ctx, dockerCLI, http.MethodPost, shoalapi.PathTeamGrant, request)
		return err
	}
	if err := policy.ReportGrant(ctx, dockerCLI, request.Roles, request.SafePolicy, grant); err != nil {
		return err
	}

	fmt.Fprintf(dockerCLI.Out(), "%s now has these roles and no others.\n", request.Name)
	defer printRevocation(dockerCLI, request.Name, revocation) // after the warnings, which continue that line
	if request.CI == nil {
		return nil
	}

	daemon.WarnOfDropped(dockerCLI.Err(), "claim", earlier, slices.Collect(maps.Keys(request.CI.Claims)))
	warnOfWideTrust(dockerCLI.Err(), request.CI)
	if dryrun.IsActive(dockerCLI) {
		return nil
	}
	return reportPipelineSettings(ctx, dockerCLI)
}

// fetchClaimNames returns the names of the claims that a request would replace.
func fetchClaimNames(ctx context.Context, dockerCLI command.Cli, request cluster.AccountRequest) ([]string, error) {
	if request.CI == nil {
		return nil, nil
	}

	team, _, err := fetchTeam(ctx, dockerCLI, "")
	if err != nil {
		return nil, err
	}

	for _, a := range team.Accounts {
		if a.Name == request.Name && a.CI != nil {
			return slices.Sorted(maps.Keys(a.CI.Claims)), nil
		}
	}
	return nil, nil
}

// strangersEvents are those with which anybody can start a job on the main branch of a public repository on GitHub.
var strangersEvents = []string{
	"issue_comment", "issues", "workflow_run", "discussion", "discussion_comment", "fork", "watch",
}

// warnOfWideTrust says which jobs get a grant's roles although its author may not expect it.
func warnOfWideTrust(w io.Writer, trust *cluster.CITrust) {
	isGitHub := trust.Claims["repository_id"] != "" || strings.HasPrefix(trust.Claims["sub"], "repo:") ||
		strings.HasPrefix(trust.Issuer, "https://token.actions.")
	narrows := func(name string) bool { return trust.Claims[name] != "" && trust.Claims[name] != "false" }

	switch event := trust.Claims["event_name"]; {
	case !slices.ContainsFunc(narrowingClaims, narrows):
		fmt.Fprintln(w, "WARNING: a job on any branch of the project gets them. To narrow that, add\n"+
			"--claim ref=refs/heads/main --claim event_name=push on GitHub,\n"+
			"--claim ref_protected=true on GitLab, or --claim branchName=main on Bitbucket.")
	case isGitHub && (event == "" || slices.Contains(strangersEvents, event)):
		fmt.Fprintf(w, "WARNING: a job that a stranger starts, as by %s, gets them too.\n"+
			"To keep those out, use --claim event_name=push.\n", cmp.Or(event, strangersEvents[0]))
	}
}

// reportPipelineSettings prints what a job has to set. It fails if a manager could not let the job in.
func reportPipelineSettings(ctx context.Context, dockerCLI command.Cli) error {
	team, _, err := fetchTeam(ctx, dockerCLI, "?check=1")
	if err != nil {
		return fmt.Errorf("the grant is saved, but the console's state is unknown: %w", err)
	}

	out := dockerCLI.Out()
	if len(team.Addresses) == 0 {
		fmt.Fprintln(out, "Its jobs can sign in once you have run 'shoal console serve'.")
		return nil
	}

	urls := make([]string, len(team.Addresses))
	for i, address := range team.Addresses {
		urls[i] = "https://" + strings.TrimSuffix(address, ":443")
	}

	fmt.Fprintf(out, "Its jobs set:\n  SHOAL_HOST=%s\n", strings.Join(urls, ","))
	if team.Pin != "" {
		fmt.Fprintf(out, "  SHOAL_PIN=%s\n", team.Pin)
	}
	return describeProblems("the grant is saved, but:", team.Problems)
}

// describeProblems returns an error with a line for each problem, or nil if there are none.
func describeProblems(message string, problems []string) error {
	if len(problems) == 0 {
		return nil
	}

	for _, problem := range problems {
		message += "\n" + daemon.Printable(problem)
	}
	return errors.New(message)
}

func printTrust(w io.Writer, name string, trust *cluster.CITrust) {
	fmt.Fprintf(w, "%s takes the jobs of %s with\n", name, daemon.Printable(trust.Issuer))
	for _, claim := range slices.Sorted(maps.Keys(trust.Claims)) {
		fmt.Fprintf(w, "  %s\n", daemon.Printable(claim+"="+trust.Claims[claim]))
	}
}
