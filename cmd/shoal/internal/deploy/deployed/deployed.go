// Package deployed reads what a swarm has of a stack, through the routes that every daemon has.
package deployed

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Filter returns a filter that matches the objects of a stack.
func Filter(name string) client.Filters {
	return make(client.Filters).Add("label", convert.LabelNamespace+"="+name)
}

// Services returns the stack's services with their status, by name.
func Services(ctx context.Context, api client.APIClient, stack string) (map[string]swarm.Service, error) {
	list, err := daemon.Recall(ctx, "services of "+stack, func() (client.ServiceListResult, error) {
		return api.ServiceList(ctx, client.ServiceListOptions{Filters: Filter(stack), Status: true})
	})
	if err != nil {
		return nil, err
	}

	out := map[string]swarm.Service{}
	for _, s := range list.Items {
		out[s.Spec.Name] = s
	}

	return out, nil
}

// Complete returns the stack with the specs of the services that have these full names.
func (s Stack) Complete(ctx context.Context, api client.APIClient, names []string) (Stack, error) {
	filters := make(client.Filters)
	for _, name := range names {
		if service := s.Services[name]; service.ID != "" && service.Spec.TaskTemplate.ContainerSpec == nil {
			filters.Add("id", service.ID)
		}
	}
	if len(filters) == 0 {
		return s, nil
	}

	list, err := api.ServiceList(ctx, client.ServiceListOptions{Filters: filters, Status: true})
	s.Services = maps.Clone(s.Services)
	for _, service := range list.Items {
		s.Services[service.Spec.Name] = service
	}
	return s, err
}

// Tasks returns the tasks that have their service's current spec, by service ID.
func Tasks(ctx context.Context, api client.APIClient, services []swarm.Service) (map[string][]swarm.Task, error) {
	if len(services) == 0 {
		return nil, nil
	}

	filters := make(client.Filters).Add("_up-to-date", "true")
	for _, s := range services {
		filters.Add("service", s.ID)
	}

	list, err := daemon.Recall(ctx, fmt.Sprint("tasks ", filters), func() (client.TaskListResult, error) {
		return api.TaskList(ctx, client.TaskListOptions{Filters: filters})
	})
	tasks := map[string][]swarm.Task{}
	for _, t := range list.Items {
		tasks[t.ServiceID] = append(tasks[t.ServiceID], t)
	}

	return tasks, err
}

// Specs returns the services' specs as a revision keeps them, by name.
func Specs(ctx context.Context, api client.APIClient, services map[string]swarm.Service) (
	map[string]swarm.ServiceSpec,
	error,
) {
	networks, err := daemon.Recall(ctx, "networks", func() (client.NetworkListResult, error) {
		return api.NetworkList(ctx, client.NetworkListOptions{})
	})
	names := map[string]string{}
	for _, n := range networks.Items {
		names[n.ID] = n.Name
	}

	specs := map[string]swarm.ServiceSpec{}
	for name, s := range services {
		specs[name] = cluster.PortableSpec(s.Spec, func(id string) string { return names[id] })
	}
	return specs, err
}

// ComparableForm returns a spec as decoded JSON, with the defaults that a daemon shows and a file may lack.
func ComparableForm(spec swarm.ServiceSpec) (out any, err error) {
	spec.TaskTemplate = cluster.WithShownDefaults(spec.TaskTemplate)
	text, err := json.Marshal(spec)
	if err == nil {
		err = json.Unmarshal(text, &out)
	}
	return out, err
}

// Revisions returns the configs that hold a stack's revisions, oldest first.
func Revisions(ctx context.Context, api client.APIClient, stack string) ([]swarm.Config, error) {
	filters := Filter(stack).Add("label", cluster.LabelRevision)
	list, err := daemon.Recall(ctx, "revisions of "+stack, func() (client.ConfigListResult, error) {
		return api.ConfigList(ctx, client.ConfigListOptions{Filters: filters})
	})
	isOther := func(c swarm.Config) bool { return cluster.RevisionNumber(&c.Spec) == 0 }
	all := slices.DeleteFunc(slices.Clone(list.Items), isOther)
	if len(all) > 0 && len(all[0].Spec.Data) == 0 {
		return nil, errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
			"the revisions of stack %s hold its values: ask an admin for the role operator:%[1]s", stack))
	}

	slices.SortFunc(all, func(a, b swarm.Config) int {
		return cmp.Compare(cluster.RevisionNumber(&a.Spec), cluster.RevisionNumber(&b.Spec))
	})
	return all, err
}

// Revision returns the stack's revision with the given number.
func Revision(ctx context.Context, api client.APIClient, stack string, number int) (cluster.Revision, error) {
	all, err := Revisions(ctx, api, stack)
	if len(all) == 0 {
		return cluster.Revision{}, cmp.Or(err, NoRevisionsError(stack))
	}

	numbers := make([]int, len(all))
	for i, c := range all {
		numbers[i] = cluster.RevisionNumber(&c.Spec)
		if numbers[i] == number {
			return cluster.ParseRevision(&c.Spec)
		}
	}
	return cluster.Revision{}, fmt.Errorf("stack %s has no revision %d: there are %v", stack, number, numbers)
}

// Latest returns a stack's newest revision, or a zero one.
func Latest(stack shoalapi.Stack) (latest shoalapi.StackRevision) {
	if n := len(stack.Revisions); n > 0 {
		return stack.Revisions[n-1]
	}
	return latest
}

// NoRevisionsError returns the error for a stack without a history.
func NoRevisionsError(stack string) error {
	return fmt.Errorf("stack %s has no revision: revisions are made by deploys", stack)
}
