package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// Project is a stack's files, read and checked against what is deployed.
type Project struct {
	session
	opts   Options // completed by what Load has found
	before deployed.Stack
	stack  *compose.Stack
	read   *readLog

	isNewPreview bool
	notes        notes
	files        projectFiles
	pending      pendingImages
	scope        scope
	provenance   provenance
}

// readLog holds the paths that the loader has read and the variables that it has missed, also after an error.
type readLog struct{ paths, missingVariables []string }

// notes holds sentences for the plan, by the full name of a service. They are shown if that is created or updated.
type notes map[string][]string

func (n notes) add(service, format string, args ...any) {
	n[service] = append(n[service], fmt.Sprintf(format, args...))
}

// Stack returns what the files describe.
func (p Project) Stack() *compose.Stack { return p.stack }

// MissingVariables returns the names that have neither a value nor a default.
func (p Project) MissingVariables() []string { return p.read.missingVariables }

// Load reads the files, and checks them against what is deployed. It changes nothing, but opens a preview. After an
// error, the result is still good for [Project.Inputs] and [Project.MissingVariables].
func Load(ctx context.Context, cli *dryrun.Cli, opts Options) (p Project, err error) {
	defer func() { err = cli.HideInError(err) }() // it can quote a value

	read := &readLog{}
	opts.Compose.OnRead = func(path string) { read.paths = append(read.paths, path) }
	opts.Compose.OnMissingVariables = func(names []string) { read.missingVariables = names }

	p = Project{session: newSession(cli, opts), read: read}
	p.opts, err = findFiles(opts)
	if err != nil {
		return p, err
	}

	found, awaitOrigin := slices.Clone(p.opts.Compose.Files), startFindingOrigin(ctx, p.opts)
	p.opts, p.isNewPreview, err = openPreview(ctx, p.session, p.opts)
	if err != nil {
		return p, err
	}

	p.opts, p.before, p.stack, err = readFiles(ctx, p.session, p.opts)
	if err != nil {
		return p, err
	}
	if !slices.Equal(p.opts.Compose.Files, found) { // a stored COMPOSE_FILE may begin in another folder
		awaitOrigin = startFindingOrigin(ctx, p.opts)
	}

	p.before, err = p.before.Complete(ctx, cli.Client(), listFileSharers(p.stack, p.opts.Services))
	if err != nil {
		return p, err
	}

	p.notes = fitPreview(p.out, p.stack, p.opts.Compose.Preview)
	if err := checkCorrections(ctx, cli, p.opts, p.stack, p.before); err != nil {
		return p, err
	}
	if err := applyOptions(p.opts, p.stack); err != nil {
		return p, err
	}

	p.files, err = p.planFiles(ctx)
	if err != nil {
		return p, err
	}

	// The choices so far have looked at the whole stack, so each service has the spec that a whole deploy would give it.
	p, err = p.selectServices(ctx)
	if err != nil {
		return p, err
	}

	p.scope, err = p.planPrune(ctx)
	if err != nil {
		return p, err
	}

	p.pending, err = readPending(cli, p.opts, p.before)
	if err != nil {
		return p, err
	}

	p.provenance = provenance{awaitOrigin, findIgnoredFiles(ctx, p.out, p.opts, p.before), p.compareIgnoredInCopies(ctx)}
	return p, nil
}

// readProject is the beginning of [Load] for a command that deploys nothing, and so opens no preview.
func readProject(ctx context.Context, cli *dryrun.Cli, opts Options) (p Project, err error) {
	p = Project{session: newSession(cli, opts), notes: notes{}}
	opts, err = findFiles(opts)
	if err != nil {
		return p, err
	}

	opts, err = recognizePreview(ctx, cli, opts)
	if err != nil {
		return p, err
	}

	p.opts, p.before, p.stack, err = readFiles(ctx, p.session, opts)
	return p, err
}

// loadForImages is the part of [Load] that a build or a pull needs.
func loadForImages(ctx context.Context, cli *dryrun.Cli, opts Options) (Project, error) {
	p, err := readProject(ctx, cli, opts)
	if err != nil {
		return p, err
	}

	p.pending, err = readPending(cli, p.opts, p.before)
	if err != nil {
		return p, err
	}
	return p.selectServices(ctx)
}

// loadFiles is the part of [Load] that `shoal files` needs.
func loadFiles(ctx context.Context, cli *dryrun.Cli, opts Options) (Project, error) {
	p, err := readProject(ctx, cli, opts)
	if err != nil {
		return p, err
	}

	p.files, err = p.planFiles(ctx)
	return p, err
}

// findFiles returns the options with the stack's name and its files.
func findFiles(o Options) (Options, error) {
	o.Compose.Env = maps.Clone(o.Compose.Env) // the project's name is added
	if !o.FindsProject {
		if strings.Trim(o.Stack, " \t\r\n\"'") == "" {
			return o, fmt.Errorf("invalid stack name: %q", o.Stack)
		}
		return o, nil
	}

	name, err := compose.FindProject(&o.Compose, o.Stack)
	if errors.Is(err, compose.ErrNoProject) && o.Stack != "" && o.Preview.Name == "" {
		o.noProject = err
		return o, nil
	}

	o.Stack = name
	if err == nil && o.Preview.Name != "" {
		o.Preview.Parent, o.Stack = o.Stack, cluster.PreviewStack(o.Stack, o.Preview.Name)
		o.Compose.AddPreviewFile()
	}
	return o, err
}

// readFiles reads the stack's services, and then its files in the mode that they call for. It also returns the options
// that it has used.
func readFiles(ctx context.Context, s session, opts Options) (Options, deployed.Stack, *compose.Stack, error) {
	if !s.isDryRun {
		readAhead(ctx, s.cli, opts.Stack)
	}
	if err := daemon.CheckRole(ctx, s.cli, cluster.RoleOperator, opts.Stack); err != nil {
		return opts, deployed.Stack{}, nil, err
	}
	if err := checkUpgrade(ctx, opts); err != nil {
		return opts, deployed.Stack{}, nil, err
	}

	// Errors in the files come first, since they need no swarm.
	before, swarmErr := readDeployed(ctx, s.cli, opts)
	opts, err := readVariables(ctx, s.cli, opts, before)
	if err != nil {
		return opts, before, nil, err
	}

	if len(opts.Compose.Files) == 0 && opts.noProject != nil {
		return opts, before, nil, opts.noProject
	}
	if opts.FindsProject && !opts.onlyListsFiles {
		s.out.Printf("%s", progress.Wrap("Stack "+opts.Stack+", from "+text.List(opts.Compose.Files), "  "))
	}

	opts = describeDeployed(chooseMode(opts, before), before)
	if swarmErr == nil {
		opts, err = chooseMounts(ctx, s, opts, before)
		if err != nil {
			return opts, before, nil, err
		}
	}

	warnings := s.out.Err()
	if opts.onlyListsFiles { // a deploy has shown them
		warnings = io.Discard
	}

	opts.Compose.Context, opts.Compose.Named = ctx, opts.Services
	opts.Compose.DefersUnnamed = len(opts.Services) > 0
	opts.Compose.MeansProjectPath = matchProjectPaths(ctx, s.cli, opts, before)
	stack, err := compose.Load(opts.Stack, opts.Compose, warnings)
	maskValues(s.cli, opts, before, stack)
	if err == nil && swarmErr != nil {
		err = explainNoManager(ctx, s.cli, swarmErr)
	}
	return opts, before, stack, err
}

// applyOptions gives the stack's services [Options.Replicas], and the label of the compatibility mode.
func applyOptions(opts Options, stack *compose.Stack) error {
	specs := specsByName(stack.Services)
	for _, name := range slices.Sorted(maps.Keys(opts.Replicas)) {
		spec, ok := specs[stack.Name+"_"+name]
		switch {
		case !ok:
			return fmt.Errorf("no such service: %s: see 'shoal compose config --services'", name)
		case spec.Mode.Replicated == nil, cluster.Autoscales(&spec):
			return fmt.Errorf("%s is global, a job or autoscaled: deploy it as the files have it", name)
		}

		stack.Edit(name, func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = new(opts.Replicas[name]) })
	}

	for _, spec := range stack.Services {
		delete(spec.Labels, cluster.LabelCompatMode)
		if stack.IsComposeMode() {
			spec.Labels[cluster.LabelCompatMode] = string(compose.ModeCompose)
		}
	}
	return nil
}

// explainNoManager returns Docker's error if the node is no manager, and otherwise err.
func explainNoManager(ctx context.Context, cli command.Cli, err error) error {
	info, infoErr := cli.Client().Info(ctx, client.InfoOptions{})
	if infoErr != nil || info.Info.Swarm.ControlAvailable {
		return err
	}

	return errors.New(`this node is not a swarm manager. ` +
		`Use "shoal swarm init" or "shoal swarm join" to connect this node to swarm and try again`)
}
