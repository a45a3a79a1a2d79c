package deploy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/upload"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// selectServices returns the project with only [Options.Services].
func (p Project) selectServices(ctx context.Context) (Project, error) {
	switch {
	case len(p.opts.Services) == 0:
		return p, nil
	case p.opts.Prune:
		return p, errors.New("only a deploy of the whole stack removes services: name none")
	case p.opts.AcceptsCorrections:
		return p, errors.New("only a deploy of the whole stack corrects misread values: name no service")
	case len(p.before.Services) > 0 && (modeOf(p.before.Services) == compose.ModeCompose) != p.stack.IsComposeMode():
		return p, errors.New("only a deploy of the whole stack changes its compatibility mode: name no service")
	}

	chosen, err := chooseServices(p.opts, p.stack, p.before)
	if err != nil {
		return p, err
	}

	chosen = addSharers(chosen, p.files.choices, p.before)
	p.scope.skippedMigrations = findSkippedMigrations(p.stack, chosen)

	isChosen := func(service string) bool { return slices.Contains(chosen, service) }
	for _, b := range p.stack.Builds() {
		b.IsIgnored = b.IsIgnored || !slices.ContainsFunc(build.Users(p.stack, b), isChosen)
	}

	p.files.choices = slices.DeleteFunc(p.files.choices, func(c upload.Choice) bool {
		return !isChosen(c.Bind.Service)
	})
	p.stack.Services = slices.DeleteFunc(p.stack.Services, func(s swarm.ServiceSpec) bool {
		return !isChosen(strings.TrimPrefix(s.Name, p.stack.Name+"_"))
	})

	// With --no-deps, a service would wait forever for a dependency that does not exist.
	declared := p.stack.Outline().Keys("services")
	for _, spec := range p.stack.Services {
		cluster.DropDependencies(spec.Labels, func(service string) bool {
			return slices.Contains(declared, service) && !isChosen(service) && !p.before.Has(service)
		})
	}

	return p, p.checkSelection(ctx, chosen)
}

// scope is what a deploy does about the services that it leaves out.
type scope struct {
	prunes bool
	// kept names those that the files declare, unless the user prunes them too. The swarm must not take a new service
	// for one of them under another name.
	kept              []string
	skippedMigrations map[string][]string // see findSkippedMigrations
}

// planPrune returns the project's scope with its prune. [Options.RemovesOrphans] is a prune that spares the services
// which the files declare.
func (p Project) planPrune(ctx context.Context) (scope, error) {
	declared, orphans := splitLeftovers(p.stack, p.before)
	spared, disabled, err := keepInactiveProfiles(ctx, p.session, p.opts, declared)

	s := p.scope
	s.prunes = p.opts.Prune
	if p.opts.RemovesOrphans && !p.opts.Prune {
		s.prunes, spared = len(orphans) > 0, append(spared, declared...)
	}
	if !s.prunes || len(spared) > 0 {
		s.kept = listKept(p.stack, disabled)
	}
	return s, err
}

// listKept names the services that the files declare and the stack lacks, except for the disabled ones.
func listKept(stack *compose.Stack, disabled []string) (names []string) {
	submitted := specsByName(stack.Services)
	for _, key := range stack.Outline().Keys("services") {
		name := stack.Name + "_" + key
		if _, isSubmitted := submitted[name]; !isSubmitted && !slices.Contains(disabled, name) {
			names = append(names, name)
		}
	}
	return names
}

// splitLeftovers divides the services that are not part of this deploy by whether the files declare them.
func splitLeftovers(stack *compose.Stack, before deployed.Stack) (declared, orphans []string) {
	keys := stack.Outline().Keys("services")
	for _, name := range before.ListOthers(stack.Services) {
		if slices.Contains(keys, strings.TrimPrefix(name, stack.Name+"_")) {
			declared = append(declared, name)
		} else {
			orphans = append(orphans, name)
		}
	}
	return declared, orphans
}

// chooseServices returns the named services and those that they depend on, by their names in the files.
func chooseServices(opts Options, stack *compose.Stack, before deployed.Stack) ([]string, error) {
	needs := map[string][]cluster.Dependency{}
	for _, s := range stack.Services {
		needs[strings.TrimPrefix(s.Name, stack.Name+"_")], _ = cluster.ParseDependencies(s.Labels) // Load has checked
	}

	chosen := slices.Clone(opts.Services)
	for _, name := range chosen {
		if _, ok := needs[name]; !ok {
			return nil, fmt.Errorf("no such service: %s: the files have %s\n--profile adds services, and -p names the stack",
				name, text.List(slices.Sorted(maps.Keys(needs))))
		}
	}

	for i := 0; i < len(chosen) && !opts.SkipsDependencies; i++ {
		for _, dependency := range needs[chosen[i]] {
			isKept := opts.KeepsDependencies && before.Has(dependency.Service)
			if !isKept && !slices.Contains(chosen, dependency.Service) {
				chosen = append(chosen, dependency.Service)
			}
		}
	}
	return chosen, nil
}

// addSharers adds the deployed services that bring files to one lasting folder with a chosen one. Their
// programs would otherwise get new files without a restart.
func addSharers(chosen []string, binds []upload.Choice, before deployed.Stack) []string {
	for i := 0; i < len(chosen); i++ {
		for _, other := range binds {
			service := other.Bind.Service
			shares := slices.ContainsFunc(binds, func(c upload.Choice) bool {
				return c.Bind.Service == chosen[i] && c.SharesDelivery(other)
			})
			if shares && !slices.Contains(chosen, service) && before.Has(service) {
				chosen = append(chosen, service)
			}
		}
	}
	return chosen
}

// dropUnusedFiles leaves out the secrets and configs that no submitted service has.
func dropUnusedFiles(sub *shoalapi.Submission) {
	secrets, configs := map[string]bool{}, map[string]bool{}
	for _, s := range sub.Services {
		for _, ref := range s.Spec.TaskTemplate.ContainerSpec.Secrets {
			secrets[ref.SecretName] = true
		}
		for _, ref := range s.Spec.TaskTemplate.ContainerSpec.Configs {
			configs[ref.ConfigName] = true
		}
	}

	sub.Secrets = slices.DeleteFunc(slices.Clone(sub.Secrets), func(s swarm.SecretSpec) bool { return !secrets[s.Name] })
	sub.Configs = slices.DeleteFunc(slices.Clone(sub.Configs), func(c swarm.ConfigSpec) bool { return !configs[c.Name] })
}
