package stack

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"runtime/debug"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/git"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// checkoutDir is where the confined child has the commit's files.
	checkoutDir = "/repository"
	// childHeap makes the collector work before the leader's limit of 1 GiB ends the child.
	childHeap = 600 << 20
)

// child is the process that a manager runs for Git and for the console; see [shoalapi.ChildCommand].
type child struct {
	cli    *dryrun.Cli
	orders chan shoalapi.ChildOrder
	commit cluster.Commit
	gaps   git.Gaps
	// See [cluster.FollowAttempt].
	missingVariables, needsAllow []string
	// causes are the findings that have refused an edit.
	causes []shoalapi.PlanFinding

	mu      sync.Mutex
	reports *json.Encoder
}

func newChildCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	return &cobra.Command{
		Use:    shoalapi.ChildCommand,
		Short:  "Do a manager's work for Git and the console",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			input := json.NewDecoder(dockerCLI.In())
			var job shoalapi.ChildJob
			if err := input.Decode(&job); err != nil {
				return fmt.Errorf("reading the job: %w", err)
			}

			debug.SetMemoryLimit(childHeap)
			c := &child{cli: dockerCLI, orders: make(chan shoalapi.ChildOrder, 1)}
			c.reports = json.NewEncoder(os.NewFile(shoalapi.ChildReports, "reports"))
			go c.readOrders(input)
			if job.Edit != nil {
				c.reportFailure(c.edit(cmd.Context(), job.Edit))
				return nil
			}

			if err := git.Confine(job.Remotes); err != nil {
				return fmt.Errorf("giving up root's rights: %w", err)
			}

			c.follow(cmd.Context(), job)
			return nil
		},
	}
}

// readOrders ends the process with its input, so that it does not outlive a daemon that is killed.
func (c *child) readOrders(input *json.Decoder) {
	var order shoalapi.ChildOrder
	for input.Decode(&order) == nil {
		c.orders <- order
	}
	os.Exit(1)
}

func (c *child) report(r shoalapi.ChildReport) {
	c.mu.Lock()
	defer c.mu.Unlock()

	_ = c.reports.Encode(r) // without a reader, the input ends too
}

func (c *child) follow(ctx context.Context, job shoalapi.ChildJob) {
	reportHead := func(head shoalapi.GitHead) { c.report(shoalapi.ChildReport{Head: &head}) }
	if job.Deploy == nil {
		git.NewClient().PollHeads(ctx, job.Remotes, reportHead)
		return
	}

	snapshot, head := git.NewClient().Fetch(ctx, job.Remotes[0], job.Deploy.Commit)
	if snapshot == nil {
		reportHead(head)
		return
	}

	snapshot.WithholdsSecret = job.Remotes[0].IsShared && !slices.Contains(job.Deploy.Allow, shoalapi.AllowSubmodules)
	err := c.checkOut(ctx, snapshot)
	c.report(shoalapi.ChildReport{Fetched: &c.commit})
	if err == nil {
		debug.FreeOSMemory() // the pack
		err = c.deployCommit(ctx, job.Deploy, job.Remotes[0].URL)
	}
	c.reportFailure(err)
}

// reportFailure does nothing if err is nil.
func (c *child) reportFailure(err error) {
	if err != nil {
		message := strings.NewReplacer("Error response from daemon: ", "", checkoutDir+"/", "").Replace(err.Error())
		c.report(shoalapi.ChildReport{
			Error:            message,
			IsTransient:      errdefs.IsUnavailable(err),
			MissingVariables: c.missingVariables,
			NeedsAllow:       c.needsAllow,
			Findings:         c.causes,
		})
	}
}

func (c *child) checkOut(ctx context.Context, snapshot *git.Snapshot) (err error) {
	if err := os.Mkdir(checkoutDir, 0o755); err != nil {
		return err
	}

	c.commit, c.gaps, err = snapshot.CheckOut(ctx, checkoutDir)
	if err != nil {
		return err
	}

	c.cli.Client() // the first call takes the socket from the environment
	if err := git.DropResolver(); err != nil {
		return err
	}
	return os.Chdir(checkoutDir)
}

// deployCommit deploys the checkout if it has changed the stack, and waits for its revision.
func (c *child) deployCommit(ctx context.Context, job *shoalapi.GitDeploy, gitURL string) error {
	if err := c.gaps.Check(checkoutDir, job.Files); err != nil {
		return err
	}

	opts, err := enterProject(job, gitURL)
	if err != nil {
		return err
	}

	opts.Commit = &c.commit
	opts.Compose.FindCommit = func(string) string { return c.commit.ID }
	project, err := c.loadCommit(ctx, opts, job)
	if err != nil {
		return err
	}

	digest, err := project.Digest(ctx)
	if err != nil {
		return err
	}

	c.report(shoalapi.ChildReport{Digest: digest, MissingVariables: c.missingVariables})
	submitted, err := obey(ctx, project, <-c.orders)
	if err != nil {
		values := shoalapi.ListAllowValues(daemon.FindingsOf(err), shoalapi.SeverityRefusal)
		if !slices.Contains(values, "") { // otherwise no value of --allow helps
			c.needsAllow = values
		}
		return err
	}

	c.report(shoalapi.ChildReport{Applied: true, Revision: submitted.ID, Warnings: submitted.Warnings})
	if err := submitted.Wait(ctx); err != nil {
		return err
	}

	c.report(shoalapi.ChildReport{Converged: true, Address: submitted.Report(ctx).FindSiteAddress()})
	return nil
}

// loadCommit reads the commit's files, and refuses what must not be built or deployed.
func (c *child) loadCommit(ctx context.Context, opts deploy.Options, job *shoalapi.GitDeploy) (deploy.Project, error) {
	project, err := deploy.Load(ctx, c.cli, opts)
	c.missingVariables = project.MissingVariables()
	if job.RequireVariables && len(c.missingVariables) > 0 {
		err = errors.Join(err, errors.New("these variables need a value: "+strings.Join(c.missingVariables, ", ")))
	}
	if len(c.gaps) > 0 { // a gap explains the error that it causes
		err = cmp.Or(c.gaps.Check(checkoutDir, project.Inputs(ctx)), err)
	}
	if err != nil {
		return project, err
	}
	return project, checkFollowed(project.Stack(), job)
}

func obey(ctx context.Context, project deploy.Project, order shoalapi.ChildOrder) (deploy.Submitted, error) {
	if !order.Apply {
		return deploy.Resume(ctx, project, order.Revision)
	}
	return deploy.PlanAndSubmit(ctx, project)
}

// enterProject changes into the job's folder, if it names one, and returns the options of its deploy.
func enterProject(job *shoalapi.GitDeploy, gitURL string) (opts deploy.Options, err error) {
	files, dir := job.Files, "."
	if len(files) == 1 {
		if info, err := os.Stat(files[0]); err == nil && info.IsDir() {
			files, dir = nil, files[0]
		}
	}
	if err := os.Chdir(dir); err != nil {
		return opts, err
	}

	// A deploy by hand goes on to the folders above, whose file would be that of another stack.
	if len(files) == 0 && !compose.HasProject(".") {
		where := "at its top"
		if dir != "." {
			where = "in " + dir
		}
		return opts, fmt.Errorf("the commit has no compose.yaml %s: add one, or name it with -f "+
			"(in the console: Git settings)", where)
	}

	if len(files) > 0 {
		dir = path.Dir(files[0])
	}

	opts = deploy.Defaults(deploy.FromGit)
	opts.Origin = deploy.NewOrigin(gitURL, dir)
	opts.Stack, opts.InsistsOnBuild = job.Stack, job.Build
	isOfGit := func(guard string) bool { return slices.Contains(shoalapi.GitSafetyChecks, guard) }
	opts.Allow = slices.DeleteFunc(slices.Clone(job.Allow), isOfGit)
	if job.Preview != nil {
		opts.Stack, opts.Preview = job.Preview.Parent, *job.Preview
	}
	opts.Compose.Files, opts.Compose.Profiles, opts.Compose.Env = files, job.Profiles, compose.Environment()
	opts.Compose.Stdin = strings.NewReader("")
	for _, name := range job.EnvFiles {
		opts.Compose.EnvFiles = append(opts.Compose.EnvFiles, checkoutDir+"/"+name)
	}
	return opts, nil
}

// checkFollowed refuses what a commit must not do while nobody watches.
func checkFollowed(stack *compose.Stack, job *shoalapi.GitDeploy) error {
	if len(stack.Services) == 0 {
		return fmt.Errorf("the Compose file has no services: to remove them all, run 'shoal stack rm %s'", stack.Name)
	}
	if len(stack.SecretCommands()) > 0 {
		return errors.New("a manager runs no x-command: create that secret by hand, and mark it as external")
	}

	for _, b := range stack.Builds() {
		if b.IsIgnored && !slices.Contains(job.Allow, shoalapi.AllowUnbuilt) {
			return b.Position().Errorf("service %s would run %s, and not this commit's code:\n"+
				"run 'shoal stack follow' again with --build, or with --allow %s",
				b.Service, b.Image, shoalapi.AllowUnbuilt)
		}
	}
	return nil
}

// edit makes a change that a user of the console has asked for. It does not wait for the rollout.
func (c *child) edit(ctx context.Context, job *shoalapi.StackEdit) (err error) {
	if job.OnlyReads {
		return c.describeFiles(ctx, job.Stack)
	}

	opts := deploy.Defaults(deploy.FromConsole)
	opts.Stack, opts.Prune, opts.Allow, opts.AcceptsCorrections = job.Stack, job.Prune, job.Allow, job.AcceptCorrections
	opts.Compose = (&compose.Bundle{Files: job.Files, Attachments: job.Attachments}).Options()
	opts.ListsLosses = job.ListsLosses

	var kept []shoalapi.PlanFinding
	var done deploy.Submitted
	switch {
	case job.Variables != nil:
		done, err = deploy.EditVariables(ctx, c.cli, opts, *job.Variables)
	case job.Rollback != nil:
		done, err = deploy.RollBack(ctx, c.cli, opts, job.Rollback.To)
	default:
		done, err = deploy.Start(ctx, c.cli, opts)
		if err == nil && job.ListsLosses && !job.Prune { // only a preview shows findings
			kept, err = c.findKeptServices(ctx, done.Stack)
		}
	}
	if err != nil {
		c.causes = findCauses(err)
		return err
	}

	c.report(shoalapi.ChildReport{
		Applied:  true,
		Revision: done.ID,
		Warnings: slices.Concat(done.OwnWarnings, done.DetachWarnings, done.DescribeManualChanges()),
		Findings: append(done.Findings, kept...),
	})
	return nil
}

// describeFiles reports the facts that the commands of `compose` have without a folder.
func (c *child) describeFiles(ctx context.Context, stack string) (err error) {
	report, p := shoalapi.ChildReport{Applied: true}, &project{cli: c.cli, name: stack}
	report.Inactive, err = p.listInactive(ctx)
	if err != nil {
		return err
	}

	report.Removal.ExternalSecrets, report.Removal.ExternalConfigs, err = p.findExternalObjects(ctx)
	if err == nil {
		c.report(report)
	}
	return err
}

// findKeptServices returns a finding if the stack has services that its files lack. Whoever deletes a service in the
// editor expects it to go.
func (c *child) findKeptServices(ctx context.Context, stack *compose.Stack) ([]shoalapi.PlanFinding, error) {
	services, err := deployed.Services(ctx, c.cli.Client(), stack.Name)
	for _, s := range stack.Services {
		delete(services, s.Name)
	}
	if err != nil || len(services) == 0 {
		return nil, err
	}

	names := slices.Sorted(maps.Keys(services))
	return []shoalapi.PlanFinding{{
		Code:     "kept-services",
		Severity: shoalapi.SeverityWarning,
		Text:     "Not part of this deploy, and kept: " + text.List(names) + ".",
		Remedy:   shoalapi.Remedy{Action: shoalapi.ActionPrune, Targets: names},
	}}, nil
}

// findCauses returns the findings behind a refusal, whose remedies the console offers in place of flags.
func findCauses(err error) []shoalapi.PlanFinding {
	misread, isMisread := errors.AsType[*deploy.CorrectionsError](err)
	if !isMisread {
		return daemon.FindingsOf(err)
	}

	return []shoalapi.PlanFinding{{
		Code:     "behavior-changes",
		Severity: shoalapi.SeverityRefusal,
		Text:     misread.Text,
		Remedy:   shoalapi.Remedy{Action: shoalapi.ActionAcceptCorrections},
	}}
}
