package stack

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func (d *deployment) deployServices(ctx context.Context) error {
	specs, err := d.stack.ResolveServices(ctx, d.cli.Client())
	if err != nil {
		return err
	}

	// Rotating a secret or config may have updated services.
	deployed, err := listServices(ctx, d.cli.Client(), d.stack.Name)
	if err != nil {
		return err
	}

	d.ids, d.sent = make([]string, len(specs)), map[string]swarm.ServiceSpec{}
	specs = dependenciesFirst(specs)
	return sendInOrder(specs, func(i int) (err error) {
		attempt := (&cluster.Service{Service: swarm.Service{Spec: specs[i]}}).Clone().(*cluster.Service).Spec
		d.ids[i], err = d.deployService(ctx, attempt, deployed[attempt.Name])
		return err
	})
}

// sendInOrder calls send for each spec until one fails. After a conflict, as with the total of a policy, that spec and
// those that depend on it go last, since the others may make room.
func sendInOrder(specs []swarm.ServiceSpec, send func(index int) error) error {
	var postponed []int
	isPostponed := func(d cluster.Dependency) bool {
		return slices.ContainsFunc(postponed, func(i int) bool { return specs[i].Name == d.Service })
	}

	for i, spec := range specs {
		if slices.ContainsFunc(dependenciesOf(spec), isPostponed) {
			postponed = append(postponed, i)
			continue
		}

		switch err := send(i); {
		case errdefs.IsConflict(err):
			postponed = append(postponed, i)
		case err != nil:
			return err
		}
	}

	for _, i := range postponed {
		if err := send(i); err != nil {
			return err
		}
	}
	return nil
}

// dependenciesFirst returns the specs with each behind those that it depends on, and otherwise in their order. A
// service is held for a dependency only if that has its new template by then.
func dependenciesFirst(specs []swarm.ServiceSpec) (sorted []swarm.ServiceSpec) {
	waiting := specsByName(specs)
	var add func(name string)
	add = func(name string) {
		spec, ok := waiting[name]
		if !ok {
			return
		}

		delete(waiting, name)
		for _, dependency := range dependenciesOf(spec) {
			add(dependency.Service)
		}
		sorted = append(sorted, spec)
	}

	for _, spec := range specs {
		add(spec.Name)
	}
	return sorted
}

// dependenciesOf returns a service's dependencies, by the full names that they have if they are in its stack.
func dependenciesOf(spec swarm.ServiceSpec) []cluster.Dependency {
	all, _ := cluster.ParseDependencies(spec.Labels) // the loader has checked the label
	for i, dependency := range all {
		all[i].Service = dependency.CandidateNames(spec.Labels)[0]
	}
	return all
}

// deployService updates old, or creates the service if old is zero. It returns the service's ID.
func (d *deployment) deployService(ctx context.Context, spec swarm.ServiceSpec, old swarm.Service) (string, error) {
	daemon.AddProxies(d.cli, spec.TaskTemplate.ContainerSpec)
	if d.isIncomplete {
		fillInUnmade(spec.TaskTemplate.ContainerSpec)
	}

	auth, err := d.findLogin(spec.TaskTemplate.ContainerSpec.Image)
	if err != nil {
		return "", err
	}

	query := d.chooseImage(ctx, &spec, &old.Spec, auth)
	if old.ID == "" {
		fmt.Fprintln(d.actions(), "Creating service", spec.Name)
		create := client.ServiceCreateOptions{Spec: spec, EncodedRegistryAuth: auth, QueryRegistry: query}
		created, err := d.cli.Client().ServiceCreate(ctx, create)
		d.printWarnings(slices.DeleteFunc(created.Warnings, func(warning string) bool {
			return !d.isShort && strings.HasPrefix(warning, "image ") // Docker does not mention a missing digest here
		}))
		return created.ID, failedTo("create service", spec.Name, err)
	}

	spec.TaskTemplate.ForceUpdate = old.Spec.TaskTemplate.ForceUpdate
	if d.mustRunAgain(&old) {
		spec.TaskTemplate.ForceUpdate++
	}

	// An update to the same spec resumes one that has failed. In Docker it also runs a job.
	if !updateFailed(&old) && (d.isShort || !isJob(&old)) {
		ctx = daemon.WithSwitch(ctx, shoalapi.HeaderIfChanged)
	}

	fmt.Fprintf(d.actions(), "Updating service %s (id: %s)\n", spec.Name, old.ID)
	updated, err := d.cli.Client().ServiceUpdate(ctx, old.ID, client.ServiceUpdateOptions{
		Version:             old.Version,
		Spec:                spec,
		EncodedRegistryAuth: auth,
		QueryRegistry:       query,
	})
	d.sent[spec.Name] = spec
	d.printWarnings(updated.Warnings)
	return old.ID, failedTo("update service", spec.Name, err)
}

// printWarnings prints what the daemon has said of a service.
func (d *deployment) printWarnings(warnings []string) {
	for _, warning := range warnings {
		if d.isShort {
			warning = progress.Wrap("WARNING: "+strings.TrimPrefix(strings.TrimSpace(warning), "WARNING: "), "  ")
		}
		fmt.Fprintln(d.cli.Err(), warning)
	}
}

// mustRunAgain reports whether s is to run once and has failed. `stack deploy` repeats only a run that others wait for.
func (d *deployment) mustRunAgain(s *swarm.Service) bool {
	if !hasUpdateState(s, swarm.UpdateStatePaused) || restartsAlways(s) || isJob(s) {
		return false
	}

	awaited := cluster.Dependency{Service: s.Spec.Name, Condition: cluster.ServiceCompleted}
	return d.isShort && runsOnce(s) || slices.ContainsFunc(d.stack.Services, func(other swarm.ServiceSpec) bool {
		return slices.Contains(dependenciesOf(other), awaited)
	})
}

// findLogin returns the X-Registry-Auth header for an image. An empty login erases the stored one, so it is sent only
// if the user has given --with-registry-auth.
func (d *deployment) findLogin(image string) (string, error) {
	if !isSet(d.flags, "with-registry-auth") || cluster.IsSwarmImage(image) {
		return "", nil
	}

	registry := cluster.Registry(image)
	if auth, ok := d.logins[registry]; ok { // a credential helper can take a second
		return auth, nil
	}

	auth, err := command.RetrieveAuthTokenFromImage(d.cli.ConfigFile(), image)
	switch {
	case d.flags.Changed("with-registry-auth"):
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

// chooseImage applies --resolve-image to spec. It reports whether the API client should still query the registry.
func (d *deployment) chooseImage(ctx context.Context, spec, old *swarm.ServiceSpec, auth string) bool {
	c := spec.TaskTemplate.ContainerSpec
	isSame := old.Labels[convert.LabelImage] == c.Image
	resolve, skipsRegistry := d.resolve, d.skipsRegistry
	if isSame && cluster.IsSwarmTag(old.TaskTemplate.ContainerSpec.Image) { // the manager answers from its records, and a push is meant to be deployed
		skipsRegistry = false
		if !d.flags.Changed("resolve-image") {
			resolve = resolveAlways
		}
	}

	switch keeps := d.keepsImage[spec.Name]; {
	case cluster.IsSwarmImage(c.Image) && !keeps: // no registry knows it
		return false
	case isSame && (keeps || resolve != resolveAlways || skipsRegistry):
		c.Image = old.TaskTemplate.ContainerSpec.Image // keep the digest
		placement, deployed := spec.TaskTemplate.Placement, old.TaskTemplate.Placement
		isPinned := strings.Contains(c.Image, "@")
		if resolve != resolveNever && len(placement.Platforms) == 0 && deployed != nil && isPinned {
			placement.Platforms = deployed.Platforms // they came with the digest; losing them would replace the tasks
		}
		return false
	case resolve == resolveNever, skipsRegistry:
		return false
	case len(spec.TaskTemplate.Placement.Platforms) == 0:
		return true
	}

	// The API client would replace the file's platform with all those of the image.
	named, err := reference.ParseNormalizedNamed(c.Image)
	if _, pinned := named.(reference.Digested); err != nil || pinned {
		return false
	}

	c.Image = reference.FamiliarString(reference.TagNameOnly(named))
	options := client.DistributionInspectOptions{EncodedRegistryAuth: auth}
	found, err := d.cli.Client().DistributionInspect(ctx, c.Image, options)
	if err != nil {
		fmt.Fprintf(d.cli.Err(), "WARNING: image %s is not pinned to a digest: %v\n", c.Image, err)
		return false
	}

	c.Image += "@" + found.Descriptor.Digest.String()
	return false
}
