package deploy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/advice"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/upload"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/filelist"
	"shoal.dev/shoal/internal/lib/text"
)

// projectFiles is what becomes of a project's relative binds.
type projectFiles struct {
	stack   upload.Stack
	choices []upload.Choice
	folders []*upload.Folder
	// remembered is nil for a stack that has never had such a bind.
	remembered *cluster.Project
}

// planFiles chooses what becomes of the relative binds of the services. It sends nothing.
func (p Project) planFiles(ctx context.Context) (planned projectFiles, err error) {
	planned.stack = p.describeBinds()
	if !p.opts.Compose.IsComposeMode {
		return planned, upload.CheckBindsKept(planned.stack)
	}

	if len(planned.stack.Binds) > 0 {
		volumes := &planned.stack.Volumes
		_, err = daemon.GetJSON(ctx, p.cli, shoalapi.PathVolumes, volumes)
		if err != nil {
			return planned, err
		}

		server := upload.Sync{Sender: &upload.Sender{Cli: p.cli.Cli, Stack: planned.stack}}
		planned.stack.HasWrites = server.HasWrites
		planned.choices, planned.folders = upload.Plan(ctx, planned.stack)
	}

	planned.remembered = p.describeProject(planned)
	if len(p.opts.Services) > 0 || p.opts.onlyListsFiles {
		return planned, nil // checkSelection reports the binds that count
	}
	return planned, reportBinds(ctx, p.out, p.opts, planned.choices)
}

// describeProject returns what the stack is to remember of its ./ mounts, apart from the origin.
func (p Project) describeProject(planned projectFiles) *cluster.Project {
	before, binds := p.before.State.Project, slices.Concat(p.stack.Binds(), p.stack.BindsInPlace())
	if len(binds)+len(before.Mounted) == 0 {
		return nil
	}

	project := &cluster.Project{Host: before.Host, Dir: planned.stack.Dir, DirID: before.DirID}
	project.BindsOn = p.opts.Compose.BindsOn
	switch {
	case p.opts.Commit != nil: // the checkouts of all stacks have one path
		project.Host, project.DirID = "", ""
	case !p.opts.HasNoFolder:
		project.DirID = source.IdentifyFolder(p.stack.Dir())
		project.Host, _ = os.Hostname() // without one, all clients count as one
	}

	var signed []string
	for _, b := range binds {
		project.Mounted = append(project.Mounted, b.Source)
		signed = append(signed, b.Service+" "+b.Source+" "+b.Target)
	}
	for service, spec := range planned.stack.Specs {
		if image := cluster.ImageOf(&spec); !cluster.IsSwarmImage(image) { // a built one is named after the stack
			service += " " + cluster.Repository(image)
		}
		signed = append(signed, service)
	}

	slices.Sort(signed)
	slices.Sort(project.Mounted)
	project.Signature = fmt.Sprintf("%.8x", sha256.Sum256([]byte(strings.Join(signed, "\n"))))
	project.Mounted, project.Folders = slices.Compact(project.Mounted), upload.DescribeFolders(planned.folders)
	for i, f := range project.Folders {
		id := before.FindFolder(f.Path).LocalID // it stays while the path is missing, as after a move
		if p.opts.Commit == nil && !p.opts.HasNoFolder {
			id = cmp.Or(source.IdentifyFolder(filepath.Join(p.stack.Dir(), filepath.FromSlash(f.Path))), id)
		}
		project.Folders[i].LocalID = id
	}
	return project
}

// checkSelection reports the errors and warnings that had to wait until a deploy of some services had chosen them.
func (p Project) checkSelection(ctx context.Context, chosen []string) error {
	for _, b := range p.stack.Builds() {
		if !b.IsIgnored { // a chosen service may use another's image
			chosen = append(chosen, b.Service)
		}
	}

	if err := p.stack.CheckServices(chosen, p.out.Err()); err != nil {
		return err
	}
	return reportBinds(ctx, p.out, p.opts, p.files.choices)
}

// reportBinds prints the warnings about binds, and returns their errors.
func reportBinds(ctx context.Context, out *output.Printer, opts Options, binds []upload.Choice) error {
	// Services that mount the same source get the same messages, so each is printed once.
	isReported := map[string]bool{}
	isFirstReport := func(service, message string) bool {
		_, rest, _ := strings.Cut(message, "service "+service+": ")
		defer func() { isReported[rest] = true }()
		return !isReported[rest]
	}

	var errs []error
	for _, c := range binds {
		if c.Err != nil && isFirstReport(c.Bind.Service, c.Err.Error()) {
			errs = append(errs, c.Err)
		}
		for _, warning := range c.Warnings {
			if isFirstReport(c.Bind.Service, warning) {
				fmt.Fprintln(out.Err(), progress.Wrap(warning, "  "))
			}
		}
	}

	err := errors.Join(errs...)
	if err == nil || !opts.ShowsProgress {
		return err
	}

	var wrapped []error
	for line := range strings.SplitSeq(err.Error(), "\n") {
		wrapped = append(wrapped, errors.New(progress.Wrap(line, "  ")))
	}
	return cmp.Or(context.Cause(ctx), errors.Join(wrapped...))
}

func (p Project) describeBinds() upload.Stack {
	stack := upload.Stack{
		Name:          p.stack.Name,
		Dir:           p.before.State.Project.Dir,
		Binds:         p.stack.Binds(),
		InactiveBinds: p.stack.InactiveBinds(),
		Specs:         map[string]swarm.ServiceSpec{},
		Deployed:      map[string][]mount.Mount{},
		Before:        p.before.State.Project,
		SecretFiles:   p.stack.SecretFiles(),
		Withheld:      withheldFiles(p.opts, p.stack),
		HasNoFolder:   p.opts.HasNoFolder,
		IsCheckout:    p.opts.Commit != nil,
		IsOnServer:    p.opts.hasOwnFolder() && p.opts.preview().ID == "" && usesOwnSocket(p.cli),
		AllowsData:    slices.Contains(p.opts.Allow, shoalapi.AllowData),
		Ask:           p.askAboutBind,
		Progress:      p.out.Printer,
	}

	switch {
	case slices.Contains(p.opts.Allow, AllowUntracked):
		stack.SendsIgnored = new(true)
	case p.opts.SkipsUntracked:
		stack.SendsIgnored = new(false)
	}

	composeFile := ""
	if !stack.HasNoFolder {
		composeFile, stack.Dir = p.opts.Compose.Files[0], filepath.ToSlash(p.stack.Dir())
	}
	stack.Permissions = upload.NewPermissions(p.stack.Permissions(), composeFile, stack.IsCheckout)

	prefix := p.stack.Name + "_"
	for _, spec := range p.stack.Services {
		stack.Specs[strings.TrimPrefix(spec.Name, prefix)] = *cluster.CloneSpec(&spec)
	}
	for name, s := range p.before.Services {
		c := cmp.Or(s.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
		stack.Deployed[strings.TrimPrefix(name, prefix)] = c.Mounts
	}
	return stack
}

// askAboutBind is [upload.Stack.Ask].
func (p Project) askAboutBind(ctx context.Context, service, question string) (bool, error) {
	chosen, _ := chooseServices(p.opts, p.stack, p.before) // selectServices reports the error
	isExcluded := len(p.opts.Services) > 0 && !slices.Contains(chosen, service)
	if p.opts.Ask == nil || p.isDryRun || p.opts.onlyListsFiles || isExcluded {
		return false, upload.ErrNotAsked
	}
	return p.opts.Ask(ctx, progress.Wrap(question, "  "))
}

func (p Project) newSender(ctx context.Context) (*upload.Sender, error) {
	sender := upload.Sender{Cli: p.cli.Cli, Stack: p.files.stack, IsDryRun: p.isDryRun}
	return upload.NewSender(ctx, sender, p.files.choices)
}

// maxListedConflicts is how many files a refusal names.
const maxListedConflicts = 8

// checkFolders returns an error if the project's files would overwrite or delete what a container has written.
func (p Project) checkFolders(ctx context.Context, sender *upload.Sender) error {
	conflicts, err := sender.Check(ctx, p.files.choices)
	if err != nil || len(conflicts) == 0 {
		return err
	}

	var lines, paths []string
	for _, c := range conflicts[:min(len(conflicts), maxListedConflicts)] {
		lines = append(lines, progress.Wrap("  "+text.Printable(c.String()), "    "))
	}
	if more := len(conflicts) - len(lines); more > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more, which 'shoal files status' lists", more))
	}

	for _, c := range conflicts {
		if len(conflicts) > maxListedConflicts && c.Unit == c.Path {
			c.Unit = c.Folder
		}
		if name := p.formatLocalPath(c.Unit); !slices.Contains(paths, name) {
			paths = append(paths, name)
		}
	}

	spell := func(verb string) string { return "\n  " + append(advice.Command{"files", verb}, paths...).String() }
	pull := "To bring the server's files here:" + spell("pull")
	ways := []string{pull, "To send yours, and set the server's aside:" + spell("push")}
	if !slices.ContainsFunc(conflicts, func(c upload.Conflict) bool { return c.Reason != filelist.GoneHere }) {
		ways = []string{"To delete on the server too, and set its files aside:" + spell("push"), pull}
	}

	return fmt.Errorf("nothing was changed, because this deploy would lose files on the server:\n%s\n%s\n%s",
		strings.Join(lines, "\n"), strings.Join(ways, "\n"), "To leave the server's as they are from now on:"+spell("ignore"))
}

// formatLocalPath returns a path of the project as the user would type it. For a Git deployment, the path stays
// relative to the project.
func (p Project) formatLocalPath(relative string) string {
	if p.opts.hasOwnFolder() {
		relative = source.ShortPath(filepath.Join(p.stack.Dir(), filepath.FromSlash(relative)))
	}
	if strings.HasPrefix(relative, "-") {
		return compose.FormatPath(relative)
	}
	return relative
}

// sendFiles gives the swarm the files that it lacks, and replaces the binds in the services.
func (p Project) sendFiles(ctx context.Context, sender *upload.Sender) ([]upload.Completed, error) {
	completed, err := sender.Complete(ctx, p.files.choices)
	for _, c := range completed {
		if slices.Contains(p.opts.preview().Copied, c.Mount.Source) {
			c.Note = c.Bind.Target + " begins with a copy of production's data"
		}
		if c.IsNew {
			p.notes.add(p.stack.Name+"_"+c.Bind.Service, "%s", c.Note)
		}

		p.stack.Edit(c.Bind.Service, func(spec *swarm.ServiceSpec) {
			container := spec.TaskTemplate.ContainerSpec
			for _, m := range slices.Concat([]mount.Mount{c.Mount}, c.Added) {
				isTarget := func(other mount.Mount) bool { return path.Clean(other.Target) == path.Clean(m.Target) }
				if i := slices.IndexFunc(container.Mounts, isTarget); i >= 0 {
					container.Mounts[i] = m
				} else {
					container.Mounts = append(container.Mounts, m)
				}
			}
		})
	}
	return completed, err
}

// OpenFiles reads a project for `shoal files`.
func OpenFiles(ctx context.Context, cli *dryrun.Cli, opts Options) (*upload.Sync, error) {
	opts.IsQuiet, opts.onlyListsFiles = false, true

	p, err := loadFiles(ctx, cli, opts)
	if err != nil {
		return nil, cli.HideInError(err)
	}

	switch {
	case p.before.State.Project.BindsOn != "":
		return nil, fmt.Errorf("stack %s uses its folders in place, by --mounts bind, so there is only one version of "+
			"each file", p.stack.Name)
	case len(p.files.folders) == 0:
		return nil, fmt.Errorf("stack %s has no writable ./ mount: a deploy copies the read-only ones", p.stack.Name)
	}

	sender, err := upload.NewSender(ctx, upload.Sender{Cli: p.cli.Cli, Stack: p.files.stack}, nil)
	return &upload.Sync{Sender: sender, Folders: p.files.folders, Node: os.Getenv(daemon.EnvNode)}, err
}
