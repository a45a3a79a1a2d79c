package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// folderCommands lists the subcommands of `stack` that take the folder's stack unless one is named.
var folderCommands = []string{
	"diff", "history", "logs", "maintenance", "previews", "protect", "ps", "restore", "rm", "rollback", "services",
	"sleep", "sync", "unfollow", "unprotect", "wake",
}

// defaultToFolder makes a command's argument STACK optional. `rm` then asks first.
func defaultToFolder(c *cobra.Command, cli *dryrun.Cli) {
	checkArgs, run := c.Args, c.RunE
	c.Use = strings.NewReplacer("STACK [STACK...]", "[STACK...]", "STACK", "[STACK]").Replace(c.Use)
	c.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return checkArgs(cmd, args)
	}

	c.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return run(cmd, args)
		}

		stack, err := compose.FindProject(&compose.Options{Stdin: cli.In(), Env: compose.Environment()}, "")
		if errors.Is(err, compose.ErrNoProject) {
			return fmt.Errorf("%w\n\nName a stack, or change to a folder with a compose.yaml", checkArgs(cmd, args))
		}
		if err == nil && cmd.Name() == "rm" {
			// The removal reports why there is no plan.
			plan, _ := operator{cli, stack}.plan(cmd.Context(), shoalapi.OperationRequest{
				Kind:    cluster.OperationRemove,
				Removal: shoalapi.Removal{IsStackRm: true, Folder: &shoalapi.FolderFacts{}},
			})
			err = confirm(cmd.Context(), cli, wordRemoval(plan, stack), "naming the stack")
		}
		if err != nil {
			return err
		}
		return run(cmd, []string{stack})
	}
}

// confirm returns an error unless the user agrees to a removal. skip says how to avoid the question.
func confirm(ctx context.Context, cli *dryrun.Cli, question, skip string) error {
	if cli.InDryRun() {
		return nil
	}
	return prompt.Confirm(ctx, cli, question, "nothing was removed; "+skip+" skips the question")
}

// errNotDeployed suggests no deploy command, because the swarm does not know from which files a removed stack came.
func errNotDeployed(stack string) error {
	return fmt.Errorf("stack %s is not deployed: deploy it, or see 'shoal stack ls'", stack)
}

// project is the stack that the folder and the flags of `compose` name.
type project struct {
	cli   *dryrun.Cli
	flags *pflag.FlagSet
	// deployFlags are those of a `deploy`, of which `compose` and its subcommands share some.
	deployFlags *pflag.FlagSet
	// suggestsDeploy is set for a command outside `compose`, whose user may know only `shoal deploy`.
	suggestsDeploy bool

	waitSeconds uint32 // limits each wait, unless it is 0

	// find sets these.
	name  string
	files compose.Options
}

// find settles the name and the files. With -p there need be no files.
func (p *project) find() (err error) {
	if p.name != "" {
		return nil
	}

	given, _ := p.flags.GetString("project-name")
	p.files = fileOptions(p.flags, p.cli)
	p.name, err = compose.FindProject(&p.files, given)
	if errors.Is(err, compose.ErrNoProject) && given != "" {
		p.name, err = given, nil
	}
	return err
}

// findFileOptions returns the options with which `compose up` would read the files. mode may be empty.
func (p *project) findFileOptions(ctx context.Context, mode compose.Mode) (compose.Options, error) {
	if err := p.find(); err != nil || len(p.files.Files) == 0 {
		return p.files, cmp.Or(err, compose.ErrNoProject)
	}

	opts := deploy.Defaults(deploy.FromFolder)
	files := p.files
	files.Context, files.Build, opts.Mode = ctx, opts.Compose.Build, mode
	opts.Stack, opts.Compose, opts.IsQuiet = p.name, files, true

	return deploy.FileOptions(ctx, p.cli, opts)
}

// load reads the files without their warnings, which a deploy has shown.
func (p *project) load(ctx context.Context) (*compose.Stack, error) {
	files, err := p.findFileOptions(ctx, "")
	if err != nil {
		return nil, err
	}

	// What only a build or a new stack requires must not prevent a removal.
	files.Build, files.AllowsIdleRestrictions = false, true
	files.MeansProjectPath = nil

	// Neither must the errors of services that are not deployed.
	isDeployed := files.IsDeployed
	files.DefersUnnamed = isDeployed != nil
	files.IsDeployed = func(string) bool { return true }

	stack, err := compose.Load(p.name, files, io.Discard)
	if err != nil || isDeployed == nil {
		return stack, err
	}
	return stack, stack.CheckDeployed(isDeployed)
}

// readOutline returns what the folder's files declare, or nothing if they are missing or malformed.
func (p *project) readOutline(ctx context.Context) (outline compose.Outline) {
	if !p.hasFolder() {
		return outline
	}

	if files, err := p.findFileOptions(ctx, ""); err == nil {
		outline, _ = compose.ReadOutline(files)
	}
	return outline
}

// hasFolder reports whether find has found files that can be read more than once.
func (p *project) hasFolder() bool {
	return len(p.files.Files) > 0 && !slices.Contains(p.files.Files, "-")
}

// deployOptions returns the options of a deploy of only the named services, or else of all.
func (p *project) deployOptions(names []string) (deploy.Options, error) {
	opts, err := readOptions(p.deployFlags, p.cli, deploy.Defaults(deploy.FromFolder))
	opts.Services, opts.SkipsDependencies = names, true
	return opts, err
}

func (p *project) listDeployed(ctx context.Context) (map[string]swarm.Service, error) {
	if err := p.find(); err != nil {
		return nil, err
	}
	return deployed.Services(ctx, p.cli.Client(), p.name)
}

// listNames returns the services' names in the files.
func (p *project) listNames(services []swarm.Service) (names []string) {
	for _, s := range services {
		names = append(names, p.shorten(s.Spec.Name))
	}
	return names
}

// resolveContainerNames replaces each container_name by its service's name, unless a service has that name itself.
func (p *project) resolveContainerNames(all map[string]swarm.Service, names []string) []string {
	names = slices.Clone(names)
	for _, s := range all {
		alias := s.Spec.Labels[cluster.LabelContainerName]
		_, isService := all[p.name+"_"+alias]
		if i := slices.Index(names, alias); i >= 0 && alias != "" && !isService {
			names[i] = p.shorten(s.Spec.Name)
		}
	}
	return names
}

// shorten returns a service's name in the files.
func (p *project) shorten(service string) string { return strings.TrimPrefix(service, p.name+"_") }

// findServices returns the deployed services with these short names, or else all, sorted by name. role is the role that
// the command requires.
func (p *project) findServices(ctx context.Context, role cluster.Role, names []string) ([]swarm.Service, error) {
	if err := p.find(); err != nil {
		return nil, err
	}
	if err := daemon.CheckRole(ctx, p.cli, role, p.name); err != nil {
		return nil, err
	}

	all, err := deployed.Services(ctx, p.cli.Client(), p.name)
	if len(all) == 0 {
		return nil, cmp.Or(err, errNotDeployed(p.name))
	}

	names = p.resolveContainerNames(all, names)

	var known []string
	var found []swarm.Service
	for _, name := range slices.Sorted(maps.Keys(all)) {
		known = append(known, p.shorten(name))
		if len(names) == 0 || slices.Contains(names, p.shorten(name)) {
			found = append(found, all[name])
		}
	}

	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("no such service: %s: stack %s has deployed %s", name, p.name, text.List(known))
		}
	}
	return found, nil
}

// listTasks returns the tasks of the services' slots, by slot and then the newest first.
func (p *project) listTasks(ctx context.Context, services ...swarm.Service) ([]swarm.Task, error) {
	if len(services) == 0 {
		return nil, nil
	}

	filters := client.Filters{}
	for _, s := range services {
		filters.Add("service", s.ID)
	}

	list, err := p.cli.Client().TaskList(ctx, client.TaskListOptions{Filters: filters})
	slices.SortFunc(list.Items, func(a, b swarm.Task) int {
		return cmp.Or(cmp.Compare(a.Slot, b.Slot), b.CreatedAt.Compare(a.CreatedAt))
	})
	return slices.DeleteFunc(list.Items, func(t swarm.Task) bool { return t.Labels[cluster.LabelSide] != "" }), err
}

// isAlive reports whether a task has a process, healthy or not.
func isAlive(t swarm.Task) bool {
	isStarted := t.Status.State == swarm.TaskStateRunning || t.Status.State == swarm.TaskStateStarting
	return isStarted && t.Status.ContainerStatus != nil
}

// delegate runs another of the client's commands.
func delegate(from *cobra.Command, path string, args ...string) error {
	cmd, _, err := from.Root().Find(strings.Fields(path))
	if err != nil {
		return err
	}
	if err := cmd.ParseFlags(args); err != nil {
		return err
	}

	args = cmd.Flags().Args()
	if err := cmd.ValidateArgs(args); err != nil {
		return err
	}

	cmd.SetContext(from.Context())
	return cmd.RunE(cmd, args)
}
