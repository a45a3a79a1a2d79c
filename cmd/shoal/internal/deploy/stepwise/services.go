package stepwise

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/status"
)

func (x *sender) sendServices(ctx context.Context) error {
	// Rotating a secret or config may have updated services.
	now, err := deployed.Services(ctx, x.cli.Client(), x.stack)
	if err != nil {
		return err
	}

	submitted, specs := map[string]shoalapi.SubmittedService{}, map[string]swarm.ServiceSpec{}
	for _, s := range x.Services {
		submitted[s.Spec.Name], specs[s.Spec.Name] = s, s.Spec
	}

	x.sent = map[string]swarm.ServiceSpec{}
	sorted := dependenciesFirst(specs)
	return sendInOrder(sorted, func(i int) error {
		return x.sendService(ctx, submitted[sorted[i].Name], now[sorted[i].Name])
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

// dependenciesFirst returns the specs with each behind those that it depends on, and otherwise by name. A
// service is held for a dependency only if that has its new template by then.
func dependenciesFirst(specs map[string]swarm.ServiceSpec) (sorted []swarm.ServiceSpec) {
	waiting := maps.Clone(specs)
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

	for _, name := range slices.Sorted(maps.Keys(specs)) {
		add(name)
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

// sendService updates old, or creates the service if old is zero.
func (x *sender) sendService(ctx context.Context, s shoalapi.SubmittedService, old swarm.Service) error {
	spec, api := *cluster.CloneSpec(&s.Spec), x.cli.Client()
	if err := x.resolveReferences(ctx, spec.TaskTemplate.ContainerSpec); err != nil {
		return fmt.Errorf("service %s: %w", spec.Name, err)
	}

	// The API client would replace the file's platform with all those of the image.
	if s.Resolve && len(spec.TaskTemplate.Placement.Platforms) > 0 {
		s.Resolve = false
		x.pinImage(ctx, spec.TaskTemplate.ContainerSpec, s.Login)
	}

	// An update to the same spec resumes one that has failed. In Docker it also runs a job.
	if x.isRollback {
		ctx = daemon.WithSwitch(ctx, shoalapi.HeaderRollback)
	} else if !status.UpdateFailed(&old) && (!x.RunsJobs || !cluster.IsJob(&old.Spec)) {
		ctx = daemon.WithSwitch(ctx, shoalapi.HeaderIfChanged)
	}

	if old.ID == "" {
		x.announce("Creating service", spec.Name)
		create := client.ServiceCreateOptions{Spec: spec, EncodedRegistryAuth: s.Login, QueryRegistry: s.Resolve}
		created, err := api.ServiceCreate(ctx, create)
		x.warn(created.Warnings...)
		return failedTo("create service", spec.Name, err)
	}

	spec.TaskTemplate.ForceUpdate = old.Spec.TaskTemplate.ForceUpdate
	if x.mustRunAgain(&old) {
		spec.TaskTemplate.ForceUpdate++
	}

	x.announce("Updating service", fmt.Sprintf("%s (id: %s)", spec.Name, old.ID))
	updated, err := api.ServiceUpdate(ctx, old.ID, client.ServiceUpdateOptions{
		Version:             old.Version,
		Spec:                spec,
		EncodedRegistryAuth: s.Login,
		QueryRegistry:       s.Resolve,
	})
	x.sent[spec.Name] = spec
	x.warn(updated.Warnings...)
	return failedTo("update service", spec.Name, err)
}

func (x *sender) pinImage(ctx context.Context, c *swarm.ContainerSpec, login string) {
	if strings.Contains(c.Image, "@") {
		return
	}

	options := client.DistributionInspectOptions{EncodedRegistryAuth: login}
	found, err := x.cli.Client().DistributionInspect(ctx, c.Image, options)
	if err != nil {
		x.warn(fmt.Sprintf("image %s is not pinned to a digest: %v", c.Image, err))
		return
	}
	c.Image += "@" + found.Descriptor.Digest.String()
}

// mustRunAgain reports whether s is to run once and has failed. Docker's deploy repeats only a run that others await.
func (x *sender) mustRunAgain(s *swarm.Service) bool {
	isPaused := status.HasUpdateState(s, swarm.UpdateStatePaused)
	if x.isRollback || !isPaused || status.RestartsAlways(s) || cluster.IsJob(&s.Spec) {
		return false
	}

	runsOnce := s.Spec.TaskTemplate.RestartPolicy.Condition == swarm.RestartPolicyConditionNone
	awaited := cluster.Dependency{Service: s.Spec.Name, Condition: cluster.ServiceCompleted}
	return runsOnce && !x.RunsJobs || slices.ContainsFunc(x.Services, func(other shoalapi.SubmittedService) bool {
		return slices.Contains(dependenciesOf(other.Spec), awaited)
	})
}

// unlabelLeftovers takes the reading "compose" from the services that a change to "swarm" has not reached. They would
// bring it back at the next deploy.
func (x *sender) unlabelLeftovers(ctx context.Context) error {
	if x.Prune || len(x.Services) == 0 || x.Services[0].Spec.Labels[cluster.LabelReading] != "" {
		return nil
	}

	services, err := deployed.Services(ctx, x.cli.Client(), x.stack)
	if err != nil {
		return err
	}

	for name, s := range services {
		if s.Spec.Labels[cluster.LabelReading] == "" {
			continue
		}

		delete(s.Spec.Labels, cluster.LabelReading)
		update := client.ServiceUpdateOptions{Version: s.Version, Spec: s.Spec}
		if _, err := x.cli.Client().ServiceUpdate(ctx, s.ID, update); err != nil {
			return failedTo("update service", name, err)
		}
	}

	return nil
}

// checkRenames refuses a new service that takes over the volume of one that has left the files and would run on. Both
// would write to it, which ruins a database.
func (x *sender) checkRenames(context.Context) error {
	if x.OnlyWarns || x.Prune {
		return nil
	}

	for _, name := range x.leftovers() {
		old := x.before[name]
		if old.ServiceStatus != nil && old.ServiceStatus.DesiredTasks == 0 {
			continue
		}

		for _, s := range x.Services {
			spec := s.Spec
			_, exists := x.before[spec.Name]
			if volume := findCommonVolume(old.Spec, spec); volume != "" && !exists {
				return errors.New(progress.Wrap(fmt.Sprintf("the new service %s would write to volume %s beside %s, "+
					"which is not part of this deploy: if it replaces that one, add --prune; otherwise deploy both",
					spec.Name, volume, name), "  "))
			}
		}
	}

	return nil
}

// findCommonVolume returns a volume to which both services write at the same path, or "".
func findCommonVolume(a, b swarm.ServiceSpec) string {
	for _, m := range cmp.Or(a.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
		isSame := func(other mount.Mount) bool {
			return other.Source == m.Source && other.Target == m.Target && !other.ReadOnly
		}
		isWritten := m.Type == mount.TypeVolume && m.Source != "" && !m.ReadOnly
		if isWritten && slices.ContainsFunc(b.TaskTemplate.ContainerSpec.Mounts, isSame) {
			return m.Source
		}
	}
	return ""
}
