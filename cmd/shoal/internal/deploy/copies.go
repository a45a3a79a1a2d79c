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
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// bindChoices holds a choice for each relative bind of a stack.
type bindChoices = []files.Choice

// planCopies chooses what becomes of the relative binds of the services. It sends nothing.
func (d *Deployment) planCopies(ctx context.Context) (err error) {
	stack := d.describeBinds()
	if len(stack.Binds) == 0 {
		return nil
	}
	if !d.isComposeMode() {
		return files.CheckBindsKept(stack)
	}

	var volumes []cluster.VolumeStatus
	_, err = daemon.DoJSON(ctx, d.cli, http.MethodGet, shoalapi.PathVolumes, daemon.MaxLongResponse, &volumes)
	if err != nil {
		return err
	}
	for _, v := range volumes {
		stack.Volumes = append(stack.Volumes, v.Name)
	}

	images, err := source.ListImages(ctx, d.cli, stack.Name)
	stack.HasSource = func(image, hash string) bool {
		found := images.Find(stack.Name, hash, image, nil)
		return found != nil && found.ID == cluster.SwarmImageID(image)
	}
	if err != nil {
		return err
	}

	d.binds, _ = files.Plan(ctx, stack) // each choice has its own error
	for _, c := range d.binds {
		d.inputs = append(d.inputs, func() []string { return c.Inputs(context.WithoutCancel(ctx)) })
	}

	if len(d.opts.Services) > 0 {
		return nil // checkSelection reports the binds that count
	}
	return d.reportBinds(ctx)
}

// checkSelection reports the errors and warnings that had to wait until a deploy of some services had chosen them.
func (d *Deployment) checkSelection(ctx context.Context, chosen []string) error {
	for _, b := range d.stack.Builds() {
		if !b.IsIgnored { // a chosen service may use another's image
			chosen = append(chosen, b.Service)
		}
	}

	if err := d.stack.CheckServices(chosen, d.warnings); err != nil {
		return err
	}
	return d.reportBinds(ctx)
}

// reportBinds prints the warnings about d.binds, and returns their errors.
func (d *Deployment) reportBinds(ctx context.Context) error {
	var errs []error
	isTold := map[string]bool{}
	for _, c := range d.binds {
		errs = append(errs, c.Err)
		for _, warning := range c.Warnings {
			// Services with one source have the same to be told.
			if _, text, _ := strings.Cut(warning, "service "+c.Bind.Service+": "); !isTold[text] {
				isTold[text] = true
				fmt.Fprintln(d.warnings, progress.Wrap(warning, "  "))
			}
		}
	}

	err := errors.Join(errs...)
	if err == nil || !d.opts.ShowsProgress {
		return err
	}

	var wrapped []error
	for line := range strings.SplitSeq(err.Error(), "\n") {
		wrapped = append(wrapped, errors.New(progress.Wrap(line, "  ")))
	}
	return cmp.Or(context.Cause(ctx), errors.Join(wrapped...))
}

func (d *Deployment) describeBinds() files.Stack {
	stack := files.Stack{
		Name:        d.stack.Name,
		Binds:       d.stack.Binds(),
		Containers:  map[string]swarm.ContainerSpec{},
		Deployed:    map[string][]mount.Mount{},
		SecretFiles: d.stack.SecretFiles(),
		Withheld:    d.withheldFiles(),
		HasNoFolder: d.opts.HasNoFolder,
		IsCheckout:  d.opts.Commit != nil,

		AllowsUntracked: slices.Contains(d.opts.Allow, files.AllowUntracked),
		Spread:          map[string]string{},
		NotCode:         map[string]bool{},
		Built:           map[string]bool{},
	}

	composeFile := ""
	if !stack.HasNoFolder {
		composeFile = d.opts.Compose.Files[0]
	}
	stack.Permissions = files.NewPermissions(d.stack.Permissions(), composeFile, stack.IsCheckout)

	prefix := d.stack.Name + "_"
	for _, spec := range d.stack.Services {
		name := strings.TrimPrefix(spec.Name, prefix)
		stack.Containers[name] = *spec.TaskTemplate.ContainerSpec
		stack.Spread[name] = files.ExplainSpread(&spec)
	}
	for _, b := range d.stack.Builds() {
		stack.Built[b.Service] = true
	}
	for _, bind := range stack.Binds {
		stack.NotCode[bind.Source] = !slices.ContainsFunc(d.stack.Builds(), func(b *compose.Build) bool {
			below, err := filepath.Rel(bind.Path, b.Context)
			return b.Service == bind.Service && err == nil && filepath.IsLocal(below)
		})
	}
	for name, s := range d.current {
		c := cmp.Or(s.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
		stack.Deployed[strings.TrimPrefix(name, prefix)] = c.Mounts
	}

	return stack
}

// sendCopies gives the swarm the copies that it lacks, and replaces the binds in the services.
func (d *Deployment) sendCopies(ctx context.Context) error {
	sender := files.Sender{
		Cli:      d.cli,
		Stack:    d.describeBinds(),
		Progress: d.progress,
		IsDryRun: d.isDryRun,
	}
	if err := sender.Complete(ctx, d.binds); err != nil {
		return err
	}

	for _, c := range d.binds {
		d.explainBind(c, sender.Stack.IsNew(c))
		d.stack.Edit(c.Bind.Service, func(spec *swarm.ServiceSpec) {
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
func (d *Deployment) explainBind(c files.Choice, isNew bool) {
	if isNew && slices.Contains(d.preview.Copied, c.Mount.Source) {
		c.Note = c.Bind.Target + " begins with a copy of production's data"
	}
	if isNew || c.LosesWrites() {
		d.note(d.stack.Name+"_"+c.Bind.Service, "%s", c.Note)
	}

	showsPlan := d.isDryRun || d.opts.Confirms || d.opts.ShowsProgress && !d.opts.IsQuiet
	if isNew && c.LosesWrites() && !showsPlan {
		d.progress.Warnf("service %s: %s", c.Bind.Service, c.Note)
	}
}
