package deploy

import (
	"strings"

	"github.com/distribution/reference"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/internal/cluster"
)

// images decides which image each service of a stack runs: a build, a pending pull, the deployed digest, or what the
// registry has now.
type images struct {
	session
	opts    Options
	stack   *compose.Stack
	before  deployed.Stack
	pending pendingImages
	notes   notes
}

func (p Project) images() images {
	return images{p.session, p.opts, p.stack, p.before, p.pending, p.notes}
}

// newCredentialsFinder returns a function that returns the X-Registry-Auth header for an image. It asks once for each
// registry, since a credential helper can take a second.
func newCredentialsFinder(
	cli command.Cli, out *output.Printer, credentials Credentials,
) func(image string) (string, error) {
	byRegistry := map[string]string{}
	return func(image string) (string, error) {
		if credentials == SendNoCredentials || cluster.IsSwarmImage(image) {
			return "", nil
		}

		registry := cluster.Registry(image)
		if auth, ok := byRegistry[registry]; ok {
			return auth, nil
		}

		auth, err := command.RetrieveAuthTokenFromImage(cli.ConfigFile(), image)
		switch {
		case credentials == ReplaceCredentials:
			if err != nil {
				return "", err
			}
		case err != nil:
			out.Warnf("no login is sent for %s: %v", registry, err)
		case !cluster.HasLogin(auth):
			auth = ""
		}

		byRegistry[registry] = auth
		return auth, nil
	}
}

// chooseResolve returns [Options.Resolve] for one service. `pull_policy: always` is --pull for that service. It does
// not apply to a change of variables or to a one-off command, which must leave the running code as it is.
func (m images) chooseResolve(spec *swarm.ServiceSpec) string {
	isDeploy := m.opts.redeploy == nil && !m.opts.IsForCommand && !m.opts.onlyCompares
	service := strings.TrimPrefix(spec.Name, m.stack.Name+"_")
	if isDeploy && m.opts.Resolve == ResolveChanged && m.stack.PullsAlways(service) {
		return ResolveAlways
	}
	return m.opts.Resolve
}

// chooseImage applies [Options.Resolve] to spec. It reports whether the swarm is to ask the registry, and
// whether spec has got the image that the service has now.
func (m images) chooseImage(spec *swarm.ServiceSpec, skipsRegistry bool) (asksRegistry, isLive bool) {
	if m.usePulledImage(spec, skipsRegistry) {
		return !skipsRegistry, false
	}

	c, old, resolve := spec.TaskTemplate.ContainerSpec, m.before.Services[spec.Name].Spec, m.chooseResolve(spec)
	leavesBuild := spec.Labels[labelBuildContext] != "" && cluster.IsSwarmImage(cluster.ImageOf(&old))
	isSame := old.Labels[convert.LabelImage] == c.Image && !leavesBuild

	if isSame && cluster.IsSwarmTag(cluster.ImageOf(&old)) { // the manager answers from its records
		skipsRegistry = false
		if m.opts.TakesPushes {
			resolve = ResolveAlways
		}
	}

	switch {
	case cluster.IsSwarmImage(c.Image): // no registry knows it
		return false, false
	case isSame && (resolve != ResolveAlways || skipsRegistry):
		c.Image = old.TaskTemplate.ContainerSpec.Image // keep the digest
		placement, had := spec.TaskTemplate.Placement, old.TaskTemplate.Placement
		isPinned := strings.Contains(c.Image, "@")
		if resolve != ResolveNever && len(placement.Platforms) == 0 && had != nil && isPinned {
			placement.Platforms = had.Platforms // they came with the digest; losing them would replace the tasks
		}
		return false, true
	}
	return resolve != ResolveNever && !skipsRegistry, false
}

// spellImage returns an image's name as Docker's API client spells it.
func spellImage(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return image
	}
	return reference.FamiliarString(reference.TagNameOnly(named))
}

// usePulledImage gives a spec the image that `compose pull` has found for its tag, and reports whether there is one.
func (m images) usePulledImage(spec *swarm.ServiceSpec, skipsRegistry bool) bool {
	entry, task := m.pending.byService[spec.Name], &spec.TaskTemplate
	isPulled := entry.PulledAs == task.ContainerSpec.Image && entry.Image != entry.Replaces
	if !isPulled || m.chooseResolve(spec) != ResolveChanged {
		return false
	}

	task.ContainerSpec.Image = entry.Image

	// Only the registry knows the new platforms. A plan must not claim that the service loses them.
	old := m.before.Services[spec.Name].Spec.TaskTemplate.Placement
	if skipsRegistry && old != nil && len(task.Placement.Platforms) == 0 {
		task.Placement.Platforms = old.Platforms
	}
	return true
}
