package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
)

// This file decides whether a service with both `image` and `build` runs a build or the registry's image (ADR 116).

// labelBuildContext marks a service that runs the registry's image although it has a build section. Its value is the
// hash that the build's context had then. Managers do not read it.
const labelBuildContext = "dev.shoal.build-context"

// chooseRegistryImages turns off the build sections whose services are to run the registry's image.
func (d *Deployment) chooseRegistryImages(ctx context.Context) error {
	for _, b := range d.stack.Builds() {
		if !d.isComposeMode() || !b.NamesRegistryImage() || len(d.listUserSpecs(b)) == 0 {
			continue
		}

		remembered := d.findRememberedContext(b)
		switch {
		case d.opts.InsistsOnBuild && !d.opts.Compose.Build && d.opts.FindsProject: // --build=false
			d.useRegistryImage(b, build.HashContext(ctx, d.stack, b.ReadAnyway()))
		case b.IsIgnored || d.opts.HasNoFolder: // this way to deploy does not choose
			if remembered != "" {
				d.useRegistryImage(b, remembered)
			}
		case !d.mustBuild(b):
			d.preferRegistryImage(ctx, b, remembered)
		}
	}
	return context.Cause(ctx)
}

// mustBuild reports whether the user or the file has asked for a build. A Git deployment runs its commit's code.
func (d *Deployment) mustBuild(b *compose.Build) bool {
	entry, isPending := d.pending[d.stack.Name+"_"+b.Service]
	hasPendingBuild := isPending && entry.PulledAs == ""
	isAsked := d.onlyBuilds || d.opts.InsistsOnBuild || d.opts.NoCache
	return isAsked || hasPendingBuild || b.ForbidsPull() || d.opts.Commit != nil
}

// preferRegistryImage takes the registry's image for a section if an earlier choice still holds, or if this deploy is
// asked to pull and the registry has the image.
func (d *Deployment) preferRegistryImage(ctx context.Context, b *compose.Build, remembered string) {
	users := d.listUserSpecs(b)
	pulled := d.pending[users[0].Name]
	asksAlways := d.opts.Pull && d.opts.PullsBuildable
	if remembered == "" && pulled.Context == "" && !asksAlways && !b.PrefersPull() {
		return
	}

	hash := build.HashContext(ctx, d.stack, b)
	isPulled := pulled.Context == hash && pulled.PulledAs == b.Image
	isKept := remembered == hash || (remembered != "" && b.PrefersPull())

	// A policy leaves a deployed build alone, or an upgrade of Shoal would replace the tasks of an unchanged file.
	deployedBuild, _ := d.deployedBuild(b.Service)
	keepsBuild := deployedBuild != "" &&
		d.current[d.stack.Name+"_"+b.Service].Spec.Labels[convert.LabelImage] == b.Image
	obeysPolicy := b.PrefersPull() && !keepsBuild
	isRefresh := obeysPolicy && b.PullPolicy == "always" && !d.onlyCompares && d.opts.Resolve != ResolveNever

	switch {
	case asksAlways, !isPulled && (isRefresh || (obeysPolicy && !isKept)):
		image, err := d.lookUpImage(ctx, b.Image)
		switch {
		case err == nil:
			for _, spec := range users {
				d.setPulledInsteadOfBuilt(spec.Name, image, b.Image, hash)
			}
		case isKept || isPulled: // an outage of the registry must not bring the folder's code
			d.progress.Warnf("service %s: %v", b.Service, err)
		default:
			d.explainBuild("%s is built from its context: %v", b.Service, err)
			return
		}
	case isPulled, isKept:
	case b.PrefersPull():
		d.explainBuild("%s is still built, despite its pull_policy: 'shoal compose pull' switches to %s",
			b.Service, b.Image)
		return
	default:
		d.note(users[0].Name, "is built, because its build context has changed since the pull")
		return
	}

	d.useRegistryImage(b, hash)
}

// useRegistryImage makes the services of a section run its `image`, and remember the hash of its context.
func (d *Deployment) useRegistryImage(b *compose.Build, hash string) {
	b.IsIgnored = true
	for _, spec := range d.listUserSpecs(b) {
		spec.Labels[labelBuildContext] = hash
		d.note(spec.Name, "runs the registry's %s; --build builds it instead", b.Image)
	}

	if b.CheckInterval != "" {
		d.stack.Edit(b.Service, func(s *swarm.ServiceSpec) { s.Labels[cluster.LabelImageCheck] = b.CheckInterval })
	}
}

// findRememberedContext returns the [labelBuildContext] of the first deployed service of a section, or "".
func (d *Deployment) findRememberedContext(b *compose.Build) string {
	users := build.Users(d.stack, b)
	if i := slices.IndexFunc(users, d.isDeployed); i >= 0 {
		return d.current[d.stack.Name+"_"+users[i]].Spec.Labels[labelBuildContext]
	}
	return ""
}

// listUserSpecs returns the services of this deploy that run the image of a section.
func (d *Deployment) listUserSpecs(b *compose.Build) (specs []*swarm.ServiceSpec) {
	for _, service := range build.Users(d.stack, b) {
		d.stack.Edit(service, func(spec *swarm.ServiceSpec) { specs = append(specs, spec) })
	}
	return specs
}

// explainBuild prints why a service runs a build where the user may expect the registry's image. Unlike a note, the
// line appears also if the plan is empty.
func (d *Deployment) explainBuild(format string, args ...any) {
	d.progress.Printf("%s", progress.Wrap(fmt.Sprintf(format, args...), "  "))
}
