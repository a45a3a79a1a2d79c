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
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/files"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// scaleServices applies [Options.Replicas].
func (d *Deployment) scaleServices(context.Context) error {
	specs := specsByName(d.stack.Services)
	for _, name := range slices.Sorted(maps.Keys(d.opts.Replicas)) {
		spec, ok := specs[d.stack.Name+"_"+name]
		switch {
		case !ok:
			return fmt.Errorf("no such service: %s: see 'shoal compose config --services'", name)
		case spec.Mode.Replicated == nil, cluster.Autoscales(&spec):
			return fmt.Errorf("%s is global, a job or autoscaled: deploy it as the files have it", name)
		}

		d.stack.Edit(name, func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = new(d.opts.Replicas[name]) })
	}
	return nil
}

// selectServices narrows the deploy to [Options.Services]. It comes after the choices that look at the whole stack, so
// that each service gets the spec that a whole deploy would give it.
func (d *Deployment) selectServices(ctx context.Context) error {
	switch {
	case len(d.opts.Services) == 0:
		return nil
	case d.opts.Prune:
		return errors.New("only a deploy of the whole stack removes services: name none")
	case d.opts.AcceptsCorrections:
		return errors.New("only a deploy of the whole stack corrects misread values: name no service")
	case len(d.current) > 0 && (modeOf(d.current) == compose.ModeCompose) != d.isComposeMode():
		return errors.New("only a deploy of the whole stack changes its compatibility mode: name no service")
	}

	chosen, err := d.chooseServices()
	if err != nil {
		return err
	}

	d.skippedMigrations = d.findSkippedMigrations(chosen)

	isChosen := func(service string) bool { return slices.Contains(chosen, service) }
	for _, b := range d.stack.Builds() {
		b.IsIgnored = b.IsIgnored || !slices.ContainsFunc(build.Users(d.stack, b), isChosen)
	}

	d.binds = slices.DeleteFunc(d.binds, func(c files.Choice) bool { return !isChosen(c.Bind.Service) })
	d.stack.Services = slices.DeleteFunc(d.stack.Services, func(s swarm.ServiceSpec) bool {
		return !isChosen(strings.TrimPrefix(s.Name, d.stack.Name+"_"))
	})

	// With --no-deps, a service would wait forever for a dependency that does not exist.
	declared := d.stack.Outline().Keys("services")
	for _, spec := range d.stack.Services {
		cluster.DropDependencies(spec.Labels, func(service string) bool {
			return slices.Contains(declared, service) && !isChosen(service) && !d.isDeployed(service)
		})
	}

	return d.checkSelection(ctx, chosen)
}

// isDeployed reports whether the swarm has the service with this name in the files.
func (d *Deployment) isDeployed(service string) bool {
	return d.current[d.stack.Name+"_"+service].ID != ""
}

// planOrphans turns [Options.RemovesOrphans] into a prune that spares the services which the files declare.
func (d *Deployment) planOrphans(context.Context) error {
	if !d.opts.RemovesOrphans || d.opts.Prune {
		return nil
	}

	spared, orphans := d.splitLeftovers()
	d.spared = spared
	d.opts.Prune = len(orphans) > 0
	return nil
}

// listKept names the services that the files declare and this deploy leaves out, unless the user prunes those too. The
// swarm must not take a new service for one of them under another name.
func (d *Deployment) listKept() (names []string) {
	if d.opts.Prune && len(d.spared) == 0 {
		return nil
	}

	for _, key := range d.stack.Outline().Keys("services") {
		name := d.stack.Name + "_" + key
		isSubmitted := slices.ContainsFunc(d.stack.Services, func(s swarm.ServiceSpec) bool { return s.Name == name })
		if !isSubmitted && !slices.Contains(d.disabled, name) {
			names = append(names, name)
		}
	}
	return names
}

// splitLeftovers divides the services that are not part of this deploy by whether the files declare them.
func (d *Deployment) splitLeftovers() (declared, orphans []string) {
	keys := d.stack.Outline().Keys("services")
	for _, name := range d.leftovers() {
		if slices.Contains(keys, strings.TrimPrefix(name, d.stack.Name+"_")) {
			declared = append(declared, name)
		} else {
			orphans = append(orphans, name)
		}
	}
	return declared, orphans
}

// chooseServices returns the named services and those that they depend on, by their names in the files.
func (d *Deployment) chooseServices() ([]string, error) {
	needs := map[string][]cluster.Dependency{}
	for _, s := range d.stack.Services {
		needs[strings.TrimPrefix(s.Name, d.stack.Name+"_")], _ = cluster.ParseDependencies(s.Labels) // Load has checked
	}

	chosen := slices.Clone(d.opts.Services)
	for _, name := range chosen {
		if _, ok := needs[name]; !ok {
			return nil, fmt.Errorf("no such service: %s: the files have %s\n--profile adds services, and -p names the stack",
				name, text.List(slices.Sorted(maps.Keys(needs))))
		}
	}

	for i := 0; i < len(chosen) && !d.opts.SkipsDependencies; i++ {
		for _, dependency := range needs[chosen[i]] {
			isKept := d.opts.KeepsDependencies && d.isDeployed(dependency.Service)
			if !isKept && !slices.Contains(chosen, dependency.Service) {
				chosen = append(chosen, dependency.Service)
			}
		}
	}
	return d.addSharers(chosen), nil
}

// addSharers adds the deployed services that fill a volume together with a chosen one. Their next task would otherwise
// bring the earlier files back.
func (d *Deployment) addSharers(chosen []string) []string {
	for i := 0; i < len(chosen); i++ {
		for _, other := range d.binds {
			service := other.Bind.Service
			shares := slices.ContainsFunc(d.binds, func(c files.Choice) bool {
				return c.Filling != nil && c.Bind.Service == chosen[i] && c.Bind.Source == other.Bind.Source
			})
			if shares && !slices.Contains(chosen, service) && d.isDeployed(service) {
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
