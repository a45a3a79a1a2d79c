package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
)

// This file decides whether a service with both `image` and `build` runs a build or the registry's image.

// labelBuildContext marks a service that runs the registry's image although it has a build section. Its value is the
// hash that the build's context had then. Managers do not read it.
const labelBuildContext = "dev.shoal.build-context"

// chooseRegistryImages turns off the build sections whose services are to run the registry's image.
func (m images) chooseRegistryImages(ctx context.Context) error {
	for _, b := range m.stack.Builds() {
		if !m.opts.Compose.IsComposeMode || !b.NamesRegistryImage() || len(m.listUserSpecs(b)) == 0 {
			continue
		}

		remembered := m.findRememberedContext(b)
		switch {
		case m.opts.InsistsOnBuild && !m.opts.Compose.Build && m.opts.FindsProject: // --build=false
			m.useRegistryImage(b, build.HashContext(ctx, m.stack, b.ReadAnyway()))
		case b.IsIgnored || m.opts.HasNoFolder: // this caller keeps the earlier choice
			if remembered != "" {
				m.useRegistryImage(b, remembered)
			}
		case !m.mustBuild(b):
			m.preferRegistryImage(ctx, b, remembered)
		}
	}
	return context.Cause(ctx)
}

// mustBuild reports whether the user or the file has asked for a build. A Git deployment runs its commit's code.
func (m images) mustBuild(b *compose.Build) bool {
	entry, isPending := m.pending.byService[m.stack.Name+"_"+b.Service]
	hasPendingBuild := isPending && entry.PulledAs == ""
	isAsked := m.opts.onlyBuilds || m.opts.InsistsOnBuild || m.opts.NoCache
	return isAsked || hasPendingBuild || b.ForbidsPull() || m.opts.Commit != nil
}

// preferRegistryImage takes the registry's image for a section if an earlier choice still holds, or if this deploy is
// asked to pull and the registry has the image.
func (m images) preferRegistryImage(ctx context.Context, b *compose.Build, remembered string) {
	users := m.listUserSpecs(b)
	pulled := m.pending.byService[users[0].Name]
	asksAlways := m.opts.Pull && m.opts.PullsBuildable
	if remembered == "" && pulled.Context == "" && !asksAlways && !b.PrefersPull() {
		return
	}

	hash := build.HashContext(ctx, m.stack, b)
	isPulled := pulled.Context == hash && pulled.PulledAs == b.Image
	hasPulledBefore := remembered != "" || m.before.State.RemovedImages[users[0].Name].Tag == spellImage(b.Image)
	isKept := remembered == hash || (hasPulledBefore && b.PrefersPull())

	// A policy leaves a deployed build alone, or an upgrade of Shoal would replace the tasks of an unchanged file.
	deployedBuild, _ := m.before.Build(b.Service)
	keepsBuild := deployedBuild != "" &&
		m.before.Services[m.stack.Name+"_"+b.Service].Spec.Labels[convert.LabelImage] == b.Image
	obeysPolicy := b.PrefersPull() && !keepsBuild
	isRefresh := obeysPolicy && b.PullPolicy == "always" && !m.opts.onlyCompares && m.opts.Resolve != ResolveNever

	switch {
	case asksAlways, !isPulled && (isRefresh || (obeysPolicy && !isKept)):
		image, err := m.lookUpImage(ctx, b.Image)
		switch {
		case err == nil:
			for _, spec := range users {
				m.pending.setPulledInsteadOfBuilt(spec.Name, image, b.Image, hash)
			}
		case isKept || isPulled: // an outage of the registry must not bring the folder's code
			m.out.Warnf("service %s: %v", b.Service, err)
		default:
			m.explainBuild("%s is built from its context: %v", b.Service, err)
			return
		}
	case isPulled, isKept:
	case b.PrefersPull():
		m.explainBuild("%s is still built, despite its pull_policy: 'shoal compose pull' switches to %s",
			b.Service, b.Image)
		return
	default:
		m.notes.add(users[0].Name, "is built, because its build context has changed since the pull")
		return
	}

	m.useRegistryImage(b, hash)
}

// useRegistryImage makes the services of a section run its `image`, and remember the hash of its context.
func (m images) useRegistryImage(b *compose.Build, hash string) {
	b.IsIgnored = true
	for _, spec := range m.listUserSpecs(b) {
		spec.Labels[labelBuildContext] = hash
		m.notes.add(spec.Name, "runs the registry's %s; --build builds it instead", b.Image)
	}

	if b.CheckInterval != "" {
		m.stack.Edit(b.Service, func(s *swarm.ServiceSpec) { s.Labels[cluster.LabelImageCheck] = b.CheckInterval })
	}
}

// findRememberedContext returns the [labelBuildContext] of the first deployed service of a section, or "".
func (m images) findRememberedContext(b *compose.Build) string {
	users := build.Users(m.stack, b)
	if i := slices.IndexFunc(users, m.before.Has); i >= 0 {
		return m.before.Services[m.stack.Name+"_"+users[i]].Spec.Labels[labelBuildContext]
	}
	return ""
}

// listUserSpecs returns the services of this deploy that run the image of a section.
func (m images) listUserSpecs(b *compose.Build) (specs []*swarm.ServiceSpec) {
	for _, service := range build.Users(m.stack, b) {
		m.stack.Edit(service, func(spec *swarm.ServiceSpec) { specs = append(specs, spec) })
	}
	return specs
}

// explainBuild prints why a service runs a build where the user may expect the registry's image. Unlike a note, the
// line appears also if the plan is empty.
func (m images) explainBuild(format string, args ...any) {
	m.out.Printf("%s", progress.Wrap(fmt.Sprintf(format, args...), "  "))
}
