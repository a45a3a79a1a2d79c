package deploy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/upload"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// purpose is what a submission is made for.
type purpose int

const (
	forReal     purpose = iota
	forRepeat           // the same, but refused unless it changes nothing
	forOutline          // a plan that needs no digests
	forRefusals         // the same, before the builds and copies
)

// newSubmission returns the stack as the swarm takes it.
func (p Project) newSubmission(why purpose, c consent) (shoalapi.Submission, error) {
	isClientCheck := func(kind string) bool { return kind == AllowUntracked }
	sub := shoalapi.Submission{
		Secrets:       p.stack.Secrets,
		Configs:       p.stack.Configs,
		Prune:         p.scope.prunes,
		Keep:          p.scope.kept,
		OnlyRepeats:   why == forRepeat,
		IsForCommand:  p.opts.IsForCommand,
		RunsJobs:      p.opts.RunsJobs,
		Recreates:     p.opts.Recreates,
		TakesRejected: p.opts.Resolve == ResolveAlways,
		Allow:         slices.DeleteFunc(slices.Clone(c.allow), isClientCheck),
		OnlyWarns:     p.opts.WarnsInSwarmMode && !p.opts.Compose.IsComposeMode,
		ListsLosses:   c.listsLosses,
		IsUnfinished:  why == forRefusals,
		Commit:        p.opts.Commit,
		Warnings:      p.out.OwnWarnings(),
	}
	sub.EmptySecrets, sub.EmptyConfigs = p.stack.ListEmpty()
	sub.Files, sub.Attachments = p.stack.Files()
	sub.ExternalVolumes, sub.Inline = p.stack.ExternalVolumes(), p.stack.Outline().ListInline(p.stack.Name)
	sub.ShowLimitations = p.chooseShowLimitations()
	if p.opts.preview().ID != "" { // the swarm makes its secrets
		sub.Mark, sub.Secrets = p.opts.preview().Mark, nil
	}
	if p.opts.redeploy == nil { // a change of variables leaves stopped services stopped
		sub.PlannedRunning = c.running
	}
	if !p.cli.InDryRun() {
		sub.PlannedOn = new(deployed.Latest(p.before.State).Number)
	}

	if !p.opts.IsForCommand && !p.opts.onlyCompares {
		for _, name := range p.opts.Services {
			sub.Named = append(sub.Named, p.stack.Name+"_"+name)
		}
	}

	p.addVariables(&sub)

	for _, name := range slices.Sorted(maps.Keys(p.stack.Networks)) {
		n := p.stack.Networks[name]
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

	sub.IsWithoutRestart = map[string]bool{}
	for _, spec := range p.stack.Services {
		sub.IsWithoutRestart[spec.Name] = p.stack.IsWithoutRestart(strings.TrimPrefix(spec.Name, p.stack.Name+"_"))
		s, err := p.completeService(*cluster.CloneSpec(&spec), why)
		if err != nil {
			return sub, err
		}

		sub.Services = append(sub.Services, s)
	}

	if len(p.opts.Services) > 0 {
		dropUnusedFiles(&sub)
	}
	return sub, nil
}

func (p Project) completeService(spec swarm.ServiceSpec, why purpose) (shoalapi.SubmittedService, error) {
	c := spec.TaskTemplate.ContainerSpec
	daemon.AddProxies(p.cli, c)
	if why == forRefusals {
		addPlaceholders(c)
	}
	if p.isDryRun {
		keepUnmigratedLabels(&spec, new(p.before.Services[spec.Name].Spec))
	}

	// A preview must not make production's name ambiguous.
	name := p.stack.Outline().ContainerName(strings.TrimPrefix(spec.Name, p.stack.Name+"_"))
	if name != "" && cluster.IsComposeMode(spec.Labels) && p.opts.preview().ID == "" {
		spec.Labels[cluster.LabelContainerName] = name
	}

	login, err := p.findCredentials(c.Image)
	resolve, isLive := p.images().chooseImage(&spec, why >= forOutline)
	c.Image = spellImage(c.Image)
	return shoalapi.SubmittedService{
		Spec:         spec,
		Login:        login,
		Resolve:      resolve,
		KeepsTag:     p.images().chooseResolve(&spec) == ResolveChanged,
		HasLiveImage: isLive,
		SingleFiles:  listSingleFiles(p.files.choices, strings.TrimPrefix(spec.Name, p.stack.Name+"_")),
	}, err
}

// listSingleFiles returns the targets of a service's mounts that are one file of the project.
func listSingleFiles(binds []upload.Choice, service string) (targets []string) {
	for _, c := range binds {
		if target, isFile := c.IsSingleFile(); isFile && c.Bind.Service == service {
			targets = append(targets, target)
		}
	}
	return targets
}

// chooseShowLimitations returns [shoalapi.Submission.ShowLimitations]. A deploy that prints no plan must not ask for
// them, or the swarm would count them as shown.
func (p Project) chooseShowLimitations() string {
	switch {
	case p.opts.IsQuiet:
		return ""
	case p.isDryRun, p.opts.Confirms:
		return shoalapi.ShowAlways
	case p.opts.ShowsProgress:
		return shoalapi.ShowIfChanged
	}
	return ""
}

func (p Project) submit(ctx context.Context, why purpose, c consent) (result shoalapi.Submitted, err error) {
	sub, err := p.newSubmission(why, c)
	if err != nil {
		return result, err
	}

	var stored []string
	if hasLargeFiles(p.stack) {
		stored, err = storeFiles(ctx, p.cli.Client(), &sub)
		if err != nil {
			return result, err
		}
	}

	sub.Inputs, sub.IsNamedAfterFolder = p.describeInputs(), p.opts.Compose.IsNamedAfterFolder
	if p.files.remembered != nil {
		sub.Project = new(*p.files.remembered)
		sub.Project.Origin = sub.Inputs.Origin
		if p.opts.HasNoFolder {
			sub.Project.Origin = p.before.State.Project.Origin
		}
	}

	sub.OmittedFiles = append(p.stack.ListOmitted(p.before.State.Source.Files), p.provenance.ignoredFiles...)
	sub.AddedFiles = p.opts.Compose.ListAddedOverrides(p.before.State.Source)
	sub.MissingFiles = p.provenance.ignoredInCopies.Missing
	result, err = post(ctx, p.cli, shoalapi.PathStackRevisions, p.opts.Stack, sub)
	if err != nil {
		return result, err
	}
	if !p.cli.InDryRun() {
		p.provenance.ignoredInCopies.SaveInClones()
	}

	result.Actions = append(stored, result.Actions...)
	for _, warning := range findIneffectiveSettings(p.stack, sub) {
		finding := shoalapi.PlanFinding{Severity: shoalapi.SeverityWarning, Text: warning}
		result.Findings = append(result.Findings, finding)
	}
	return result, nil
}

// findIneffectiveSettings names the labels and options without effect in a submission's networks, secrets and configs.
func findIneffectiveSettings(stack *compose.Stack, sub shoalapi.Submission) (warnings []string) {
	for _, n := range sub.Networks {
		warnings = append(warnings, daemon.NetworkWarnings(n.Name, stack.Networks[n.Name])...)
	}
	for _, s := range sub.Secrets {
		warnings = append(warnings, cluster.LabelWarnings(s.Labels, cluster.OnSecret, "secret "+s.Name)...)
	}
	for _, c := range sub.Configs {
		warnings = append(warnings, cluster.LabelWarnings(c.Labels, cluster.OnConfig, "config "+c.Name)...)
	}
	return warnings
}

func post(
	ctx context.Context, cli *dryrun.Cli, path shoalapi.Pattern, stack string, body any,
) (result shoalapi.Submitted, err error) {
	err = daemon.SendJSON(ctx, cli, http.MethodPost, path.For(stack), body, &result)
	if _, isLost := errors.AsType[*url.Error](err); (isLost || client.IsErrConnectionFailed(err)) && !cli.InDryRun() {
		return result, fmt.Errorf("%w\nThe swarm has all of it or nothing: see 'shoal stack history %s'", err, stack)
	}
	return result, daemon.WithoutPreamble(err)
}

// addPlaceholders gives a container placeholders for an image that is yet to be built, and for its binds, which may yet
// become copies. A dry run accepts any digest.
func addPlaceholders(c *swarm.ContainerSpec) {
	if cluster.IsSwarmImage(c.Image) && cluster.SwarmImageID(c.Image) == "" {
		c.Image += "@sha256:" + strings.Repeat("0", 64)
	}
	for i, m := range c.Mounts {
		if m.Type == mount.TypeBind { // without a mount there, the image's VOLUME would take its place
			c.Mounts[i] = mount.Mount{Type: mount.TypeTmpfs, Target: m.Target}
		}
	}
}
