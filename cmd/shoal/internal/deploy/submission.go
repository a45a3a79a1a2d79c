package deploy

import (
	"maps"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// purpose is what a submission is made for.
type purpose int

const (
	forReal     purpose = iota
	forRepeat           // the same, if it changes nothing
	forOutline          // a plan that needs no digests
	forRefusals         // the same, before the builds and copies
)

// newSubmission returns the stack as the swarm takes it.
func (d *Deployment) newSubmission(p purpose) (shoalapi.Submission, error) {
	isOwnGuard := func(guard string) bool { return guard == AllowUntracked }
	sub := shoalapi.Submission{
		Secrets:       d.stack.Secrets,
		Configs:       d.stack.Configs,
		Prune:         d.opts.Prune,
		Keep:          d.listKept(),
		OnlyRepeats:   p == forRepeat,
		IsForCommand:  d.opts.IsForCommand,
		RunsJobs:      d.opts.RunsJobs,
		TakesRejected: d.opts.Resolve == ResolveAlways,
		Allow:         slices.DeleteFunc(slices.Clone(d.opts.Allow), isOwnGuard),
		OnlyWarns:     d.opts.WarnsInSwarmMode && !d.isComposeMode(),
		ListsLosses:   d.opts.ListsLosses,
		LoopbackPorts: d.opts.LoopbackPorts,
		IsUnfinished:  p == forRefusals,
		Commit:        d.opts.Commit,
		Warnings:      d.OwnWarnings(),
	}
	sub.Files, sub.Attachments = d.stack.Files()
	sub.ExternalVolumes = d.stack.ExternalVolumes()
	sub.ShowLimitations = d.chooseShowLimitations()
	if d.preview.ID != "" { // the swarm makes its secrets
		sub.Mark, sub.Secrets = d.preview.Mark, nil
	}
	if d.redeploy == nil { // a change of variables keeps every stop
		sub.PlannedRunning = d.plannedRunning
	}
	if !d.cli.InDryRun() {
		sub.PlannedOn = new(deployed.Latest(d.state).Number)
	}

	d.addVariables(&sub)

	for _, name := range slices.Sorted(maps.Keys(d.stack.Networks)) {
		n := d.stack.Networks[name]
		sub.Networks = append(sub.Networks, network.CreateRequest{
			Name:       name,
			Driver:     n.Driver,
			Scope:      n.Scope,
			EnableIPv4: n.EnableIPv4,
			EnableIPv6: n.EnableIPv6,
			IPAM:       n.IPAM,
			Internal:   n.Internal,
			Attachable: n.Attachable,
			Options:    n.Options,
			Labels:     n.Labels,
		})
	}

	for _, spec := range d.stack.Services {
		s, err := d.completeService(*cluster.CloneSpec(&spec), p)
		if err != nil {
			return sub, err
		}

		sub.Services = append(sub.Services, s)
	}

	if len(d.opts.Services) > 0 {
		dropUnusedFiles(&sub)
	}
	return sub, nil
}

func (d *Deployment) completeService(spec swarm.ServiceSpec, p purpose) (shoalapi.SubmittedService, error) {
	c := spec.TaskTemplate.ContainerSpec
	daemon.AddProxies(d.cli, c)
	if p == forRefusals {
		fillInUnmade(c)
	}
	if d.isDryRun {
		keepUnmigratedLabels(&spec, new(d.current[spec.Name].Spec))
	}

	// A preview must not make production's name ambiguous.
	name := d.stack.Outline().ContainerName(strings.TrimPrefix(spec.Name, d.stack.Name+"_"))
	if name != "" && cluster.IsComposeMode(spec.Labels) && d.preview.ID == "" {
		spec.Labels[cluster.LabelContainerName] = name
	}

	login, err := d.findLogin(c.Image)
	resolve, isLive := d.chooseImage(&spec, p >= forOutline)
	if named, err := reference.ParseNormalizedNamed(c.Image); err == nil { // as Docker's API client spells it
		c.Image = reference.FamiliarString(reference.TagNameOnly(named))
	}
	return shoalapi.SubmittedService{
		Spec:         spec,
		Login:        login,
		Resolve:      resolve,
		HasLiveImage: isLive,
		SingleFiles:  d.listSingleFiles(spec.Name),
	}, err
}

// listSingleFiles returns the targets of a service's mounts that are one file of the project.
func (d *Deployment) listSingleFiles(service string) (targets []string) {
	for _, c := range d.binds {
		if d.stack.Name+"_"+c.Bind.Service == service && c.IsSingleFile() {
			targets = append(targets, c.Bind.Target)
		}
	}
	return targets
}

// findLogin returns the X-Registry-Auth header for an image.
func (d *Deployment) findLogin(image string) (string, error) {
	if d.opts.Logins == SendNoLogins || cluster.IsSwarmImage(image) {
		return "", nil
	}

	registry := cluster.Registry(image)
	if auth, ok := d.logins[registry]; ok { // a credential helper can take a second
		return auth, nil
	}

	auth, err := command.RetrieveAuthTokenFromImage(d.cli.ConfigFile(), image)
	switch {
	case d.opts.Logins == ReplaceLogins:
		if err != nil {
			return "", err
		}
	case err != nil:
		d.progress.Warnf("no login is sent for %s: %v", registry, err)
	case !cluster.HasLogin(auth):
		auth = ""
	}

	d.logins[registry] = auth
	return auth, nil
}

// chooseResolve returns [Options.Resolve] for one service. `pull_policy: always` is --pull for that service. It does
// not apply to a change of variables or to a one-off command, which must leave the running code as it is.
func (d *Deployment) chooseResolve(spec *swarm.ServiceSpec) string {
	isDeploy := d.redeploy == nil && !d.opts.IsForCommand && !d.onlyCompares
	service := strings.TrimPrefix(spec.Name, d.stack.Name+"_")
	if isDeploy && d.opts.Resolve == ResolveChanged && d.stack.PullsAlways(service) {
		return ResolveAlways
	}
	return d.opts.Resolve
}

// chooseImage applies [Options.Resolve] to spec. It reports whether the swarm is to ask the registry, and
// whether spec has got the image that the service has now.
func (d *Deployment) chooseImage(spec *swarm.ServiceSpec, skipsRegistry bool) (asksRegistry, isLive bool) {
	if d.usePulledImage(spec, skipsRegistry) {
		return !skipsRegistry, false
	}

	c, old, resolve := spec.TaskTemplate.ContainerSpec, d.current[spec.Name].Spec, d.chooseResolve(spec)
	leavesBuild := spec.Labels[labelBuildContext] != "" && cluster.IsSwarmImage(cluster.ImageOf(&old))
	isSame := old.Labels[convert.LabelImage] == c.Image && !leavesBuild

	if isSame && cluster.IsSwarmTag(cluster.ImageOf(&old)) { // the manager answers from its records
		skipsRegistry = false
		if d.opts.TakesPushes {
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
