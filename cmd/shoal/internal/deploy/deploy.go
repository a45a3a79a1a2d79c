// Package deploy takes a stack from its files to the swarm, for the command line, the console and Git alike. It knows
// no flags: the ways to deploy differ only in their [Options]. A [Deployment] takes four steps:
//
//  1. Load reads the files, in the stack's compatibility mode, and checks them against what is deployed.
//  2. Plan makes what only the client can: secrets from commands, built images, and copies of files. It then submits
//     the stack to a copy of the swarm, which gives the plan or a refusal.
//  3. Apply submits it in one request. From here on the swarm goes on without the client.
//  4. Wait shows what the swarm says of that revision, until it is live, has failed or is superseded.
package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/files"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/mask"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// Deployment takes one stack from its files to the swarm, or to a dry run's copy.
type Deployment struct {
	opts     Options
	cli      *dryrun.Cli
	progress *progress.Printer
	warnings *warningLog
	started  time.Time
	isDryRun bool // nothing may be built or sent

	stack   *compose.Stack
	state   shoalapi.Stack           // before the deploy
	current map[string]swarm.Service // the stack's services at that time, by name
	// plannedRunning is [shoalapi.Submission.PlannedRunning]. It stays as first read, also if the deploy plans again.
	plannedRunning []string

	notes  map[string][]string // see note
	inputs []func() []string   // each lists files and folders whose change makes [Watch] deploy again
	binds  bindChoices         // what becomes of the relative binds
	logins map[string]string   // by registry

	preview         shoalapi.Preview // zero unless the stack is one
	isNewPreview    bool
	parentLosesData bool // see checkParent

	noProject        error // applies unless the swarm names the files
	missingVariables []string
	mask             mask.Mask
	changedVariables []cluster.Variable           // see maskValues
	awaitOrigin      func() cluster.ProjectOrigin // nil unless the files are in the user's own folder
	ignoredFiles     []string                     // see findIgnoredFiles
	ignoredInCopies  files.Ignored                // see compareIgnoredInCopies
	redeploy         *redeploy                    // set if the files are those of a revision

	hasShownPlan bool
	hasEmptyPlan bool
	submitted    shoalapi.Submitted
	sentAt       time.Time           // when the submission began; zero if another process has made it
	repeated     *shoalapi.Submitted // see tryRepeat
	nextSteps    []string            // see [Deployment.PrintNextSteps]
	onlyBuilds   bool
	onlyCompares bool // see [FindDrift]

	hasShownTarget   bool                  // see showTarget
	hasShownNotes    bool                  // see showPlanNotes
	shownHandChanges []string              // see showHandChanges
	shownLimitations []string              // see showLimitations
	limitations      []shoalapi.Limitation // of the latest plan
	askedPorts       []cluster.ServicePort // see offerLoopback

	pending map[string]pendingImage // by the service's full name
	spared  []string                // the services that a prune keeps; see planOrphans
	// disabled has the services that a commit has moved into an inactive profile; see spareProfiles.
	disabled []string

	skippedMigrations map[string][]string // see findSkippedMigrations
}

// New returns a deployment that reaches its swarm, and prints, through cli. Nothing else may use cli meanwhile.
func New(cli *dryrun.Cli, opts Options) *Deployment {
	cli.BeginMasking() // before the streams are taken
	out, warnings := cli.Out(), &warningLog{w: cli.Err(), wraps: opts.ShowsProgress}
	if opts.IsQuiet {
		out = streams.NewOut(io.Discard)
	}

	return &Deployment{
		opts:     opts,
		cli:      cli,
		progress: progress.New(out, warnings),
		warnings: warnings,
		started:  time.Now(),
		isDryRun: cli.InDryRun(),
		notes:    map[string][]string{},
		logins:   map[string]string{},
	}
}

// Run takes all four steps.
func (d *Deployment) Run(ctx context.Context) error { return runSteps(ctx, d.Start, d.Wait) }

// Start takes the steps before the wait.
func (d *Deployment) Start(ctx context.Context) error {
	if err := runSteps(ctx, d.Load, d.Plan); err != nil {
		d.dropPreview(ctx)
		return err
	}
	return d.Apply(ctx)
}

// Stack returns what Load has read.
func (d *Deployment) Stack() *compose.Stack { return d.stack }

// Submitted returns the swarm's answer to Apply or RollBack.
func (d *Deployment) Submitted() shoalapi.Submitted { return d.submitted }

// Load reads the files, and checks them against what is deployed. It changes nothing, but opens a preview.
func (d *Deployment) Load(ctx context.Context) error {
	return d.runMasked(ctx, d.findFiles, d.startFindingOrigin, d.openPreview, d.readFiles, d.fitPreview,
		d.checkCorrections, d.scaleServices, d.recordMode, d.planCopies, d.selectServices, d.planOrphans,
		d.spareProfiles, d.readPending, d.findIgnoredFiles, d.compareIgnoredInCopies)
}

// Plan completes the stack with what only the client can make, and shows what would change. It changes no service.
func (d *Deployment) Plan(ctx context.Context) error {
	return d.suggestPrune(d.runMasked(ctx, d.checkExternalNetworks, d.runSecretCommands, d.awaitData,
		d.buildImages, d.sendCopies, d.warnOfProductionValues,
		d.warnOfSkippedMigrations, d.warnOfStaleEnvMounts, d.warnOfBalancerDelay, d.warnOfDeletedDigests,
		d.checkPlan, d.suggestImport))
}

// Build makes the images that a deploy would, which then finds them. It changes no service.
func (d *Deployment) Build(ctx context.Context) error {
	d.onlyBuilds = true
	return d.runMasked(ctx, d.findFiles, d.recognizePreview, d.readFiles, d.selectServices,
		d.readPending, d.runSecretCommands, d.buildImages, d.recordBuilds)
}

func (d *Deployment) findFiles(context.Context) error {
	var read []string
	o := &d.opts
	o.Compose.OnRead = func(path string) { read = append(read, path) }
	o.Compose.Env = maps.Clone(o.Compose.Env) // the project's name is added
	d.inputs = append(d.inputs, func() []string { return read })

	if !o.FindsProject {
		if strings.Trim(o.Stack, " \t\r\n\"'") == "" {
			return fmt.Errorf("invalid stack name: %q", o.Stack)
		}
		return nil
	}

	name, err := compose.FindProject(&o.Compose, o.Stack)
	if errors.Is(err, compose.ErrNoProject) && o.Stack != "" && o.Preview.Name == "" {
		d.noProject = err
		return nil
	}

	o.Stack = name
	if err == nil && o.Preview.Name != "" {
		o.Preview.Parent, o.Stack = o.Stack, cluster.PreviewStack(o.Stack, o.Preview.Name)
		o.Compose.AddPreviewFile()
	}
	return err
}

// readFiles reads the stack's services, and then its files in the mode that they call for.
func (d *Deployment) readFiles(ctx context.Context) (err error) {
	d.readAhead(ctx)
	if err := daemon.CheckRole(ctx, d.cli, cluster.RoleOperator, d.opts.Stack); err != nil {
		return err
	}
	if err := d.checkUpgrade(ctx); err != nil {
		return err
	}

	// Errors in the files come first, since they need no swarm.
	swarmErr := d.readSwarm(ctx)
	if err := d.readVariables(ctx); err != nil {
		return err
	}

	if len(d.opts.Compose.Files) == 0 && d.noProject != nil {
		return d.noProject
	}
	if d.opts.FindsProject {
		d.progress.Printf("%s", progress.Wrap("Stack "+d.opts.Stack+", from "+text.List(d.opts.Compose.Files), "  "))
	}

	d.chooseMode()
	d.opts.Compose.Named = d.opts.Services
	d.opts.Compose.DefersUnnamed = len(d.opts.Services) > 0
	d.opts.Compose.MeansProjectPath = d.matchProjectPaths(ctx)
	d.describeDeployed()
	d.stack, err = compose.Load(d.opts.Stack, d.opts.Compose, d.warnings)
	d.updateMask()
	if err == nil && swarmErr != nil {
		return d.explainNoManager(ctx, swarmErr)
	}
	return err
}

// readSwarm reads the revisions before the services, so that a deploy which comes between shows as a conflict.
func (d *Deployment) readSwarm(ctx context.Context) (err error) {
	d.state, err = deployed.Brief(ctx, d.cli, d.opts.Stack)
	if err != nil && !errors.Is(err, deployed.ErrNoLeader) { // a write waits for an election
		return err
	}

	informAdvice(ctx, d.opts.Stack, d.state)
	if !d.isAtRest() {
		daemon.DropReadAhead(ctx)
	}

	isFirstRead := d.current == nil
	d.current, err = deployed.Services(ctx, d.cli.Client(), d.opts.Stack)
	if isFirstRead {
		d.plannedRunning = listRunning(d.current)
	}
	return err
}

// listRunning returns the names of the services that are not stopped.
func listRunning(services map[string]swarm.Service) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(services)), func(name string) bool {
		return cluster.IsStopped(new(services[name].Spec))
	})
}

// runSecretCommands gives the secrets that come from a command their content, and then cleans all.
func (d *Deployment) runSecretCommands(ctx context.Context) error {
	values, err := d.opts.Commands.Run(ctx, d.stack.SecretCommands())
	for secret, value := range values {
		d.stack.SetSecret(secret, value)
	}
	d.updateMask()
	if err != nil {
		return err
	}
	return d.stack.CleanSecretVariables()
}

// note adds a sentence to the plan, below the service with the given full name, if that is created or updated.
func (d *Deployment) note(service, format string, args ...any) {
	d.notes[service] = append(d.notes[service], fmt.Sprintf(format, args...))
}

func runSteps(ctx context.Context, steps ...func(context.Context) error) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// explainNoManager returns Docker's error if the node is no manager, and otherwise err.
func (d *Deployment) explainNoManager(ctx context.Context, err error) error {
	info, infoErr := d.cli.Client().Info(ctx, client.InfoOptions{})
	if infoErr != nil || info.Info.Swarm.ControlAvailable {
		return err
	}

	return errors.New(`this node is not a swarm manager. ` +
		`Use "shoal swarm init" or "shoal swarm join" to connect this node to swarm and try again`)
}

// leftovers returns the sorted names of the stack's services that are not part of this deploy.
func (d *Deployment) leftovers() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(d.current)), func(name string) bool {
		return slices.ContainsFunc(d.stack.Services, func(s swarm.ServiceSpec) bool { return s.Name == name })
	})
}

func (d *Deployment) checkExternalNetworks(ctx context.Context) error {
	for _, name := range d.stack.ExternalNetworks {
		if !container.NetworkMode(name).IsUserDefined() {
			continue // every node has it
		}

		found, err := d.cli.Client().NetworkInspect(ctx, name, client.NetworkInspectOptions{})
		if errdefs.IsNotFound(err) {
			return fmt.Errorf("network %q is declared as external, but could not be found. "+
				"You need to create a swarm-scoped network before the stack is deployed", name)
		}
		if err != nil {
			return err
		}
		if scope := found.Network.Scope; scope != "swarm" {
			return fmt.Errorf("network %q is declared as external, but it is not in the right scope: %q instead of %q",
				name, scope, "swarm")
		}
	}

	return nil
}

// suggestPrune adds the way out to a refusal that names a service which has left the files. A renamed service meets
// one, for its port.
func (d *Deployment) suggestPrune(err error) error {
	if err == nil || !d.opts.ShowsProgress || d.opts.Prune || len(d.opts.Services) > 0 {
		return err
	}

	for _, f := range daemon.FindingsOf(err) {
		if r := f.Remedy; r.Action == shoalapi.ActionPrune && len(r.Targets) > 0 {
			return fmt.Errorf("%w\n%s is not part of this deploy: --prune removes it", err, r.Targets[0])
		}
	}
	return err
}
