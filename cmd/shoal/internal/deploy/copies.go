package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/files"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// planCopies chooses what becomes of the relative binds of the services. It sends nothing.
func (p Project) planCopies(ctx context.Context) (binds []files.Choice, err error) {
	stack := p.describeBinds()
	if len(stack.Binds) == 0 {
		return nil, nil
	}
	if !p.opts.Compose.IsComposeMode {
		return nil, files.CheckBindsKept(stack)
	}

	var volumes []cluster.VolumeStatus
	_, err = daemon.DoJSON(ctx, p.cli, http.MethodGet, shoalapi.PathVolumes, daemon.MaxLongResponse, &volumes)
	if err != nil {
		return nil, err
	}
	for _, v := range volumes {
		stack.Volumes = append(stack.Volumes, v.Name)
	}

	images, err := source.ListImages(ctx, p.cli, stack.Name)
	stack.HasSource = func(image, hash string) bool {
		found := images.Find(stack.Name, hash, image, nil)
		return found != nil && found.ID == cluster.SwarmImageID(image)
	}
	if err != nil {
		return nil, err
	}

	binds, _ = files.Plan(ctx, stack) // each choice has its own error
	if len(p.opts.Services) > 0 {
		return binds, nil // checkSelection reports the binds that count
	}
	return binds, reportBinds(ctx, p.out, p.opts, binds)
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
	return reportBinds(ctx, p.out, p.opts, p.binds)
}

// reportBinds prints the warnings about binds, and returns their errors.
func reportBinds(ctx context.Context, out *output.Printer, opts Options, binds []files.Choice) error {
	var errs []error
	isTold := map[string]bool{}
	for _, c := range binds {
		errs = append(errs, c.Err)
		for _, warning := range c.Warnings {
			// Services with one source have the same to be told.
			if _, text, _ := strings.Cut(warning, "service "+c.Bind.Service+": "); !isTold[text] {
				isTold[text] = true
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

func (p Project) describeBinds() files.Stack {
	stack := files.Stack{
		Name:        p.stack.Name,
		Binds:       p.stack.Binds(),
		Containers:  map[string]swarm.ContainerSpec{},
		Deployed:    map[string][]mount.Mount{},
		SecretFiles: p.stack.SecretFiles(),
		Withheld:    withheldFiles(p.opts, p.stack),
		HasNoFolder: p.opts.HasNoFolder,
		IsCheckout:  p.opts.Commit != nil,

		AllowsUntracked: slices.Contains(p.opts.Allow, files.AllowUntracked),
		Spread:          map[string]string{},
		NotCode:         map[string]bool{},
		Built:           map[string]bool{},
	}

	composeFile := ""
	if !stack.HasNoFolder {
		composeFile = p.opts.Compose.Files[0]
	}
	stack.Permissions = files.NewPermissions(p.stack.Permissions(), composeFile, stack.IsCheckout)

	prefix := p.stack.Name + "_"
	for _, spec := range p.stack.Services {
		name := strings.TrimPrefix(spec.Name, prefix)
		stack.Containers[name] = *spec.TaskTemplate.ContainerSpec
		stack.Spread[name] = files.ExplainSpread(&spec)
	}
	for _, b := range p.stack.Builds() {
		stack.Built[b.Service] = true
	}
	for _, bind := range stack.Binds {
		stack.NotCode[bind.Source] = !slices.ContainsFunc(p.stack.Builds(), func(b *compose.Build) bool {
			below, err := filepath.Rel(bind.Path, b.Context)
			return b.Service == bind.Service && err == nil && filepath.IsLocal(below)
		})
	}
	for name, s := range p.before.Services {
		c := cmp.Or(s.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
		stack.Deployed[strings.TrimPrefix(name, prefix)] = c.Mounts
	}

	return stack
}

// sendCopies gives the swarm the copies that it lacks, and replaces the binds in the services.
func (p Project) sendCopies(ctx context.Context) error {
	sender := files.Sender{
		Cli:      p.cli,
		Stack:    p.describeBinds(),
		Progress: p.out.Printer,
		IsDryRun: p.isDryRun,
	}
	if err := sender.Complete(ctx, p.binds); err != nil {
		return err
	}

	for _, c := range p.binds {
		p.explainBind(c, sender.Stack.IsNew(c))
		p.stack.Edit(c.Bind.Service, func(spec *swarm.ServiceSpec) {
			mounts := spec.TaskTemplate.ContainerSpec.Mounts
			isTarget := func(m mount.Mount) bool { return path.Clean(m.Target) == path.Clean(c.Mount.Target) }
			if i := slices.IndexFunc(mounts, isTarget); i >= 0 {
				mounts[i] = c.Mount
			}

			isFilling := func(m mount.Mount) bool { return m.Target == c.Filling.Target }
			if c.Filling != nil && !slices.ContainsFunc(mounts, isFilling) {
				spec.TaskTemplate.ContainerSpec.Mounts = append(mounts, *c.Filling)
			}
		})
	}

	return nil
}

// explainBind prints what becomes of a bind if that is new, and whenever tasks that may have written to a copy end.
func (p Project) explainBind(c files.Choice, isNew bool) {
	if isNew && slices.Contains(p.opts.preview().Copied, c.Mount.Source) {
		c.Note = c.Bind.Target + " begins with a copy of production's data"
	}
	if isNew || c.LosesWrites() {
		p.notes.add(p.stack.Name+"_"+c.Bind.Service, "%s", c.Note)
	}

	showsPlan := p.isDryRun || p.opts.Confirms || p.opts.ShowsProgress && !p.opts.IsQuiet
	if isNew && c.LosesWrites() && !showsPlan {
		p.out.Warnf("service %s: %s", c.Bind.Service, c.Note)
	}
}
