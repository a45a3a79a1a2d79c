package migrate

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// sourceSwarm holds the objects to copy.
type sourceSwarm struct {
	services []swarm.Service
	// networks holds, by ID, the swarm's networks except ingress, and the local networks that services use.
	networks map[string]network.Network
	// predefined holds the names of the others that services use, by ID.
	predefined map[string]string
	configs    []swarm.Config
	secrets    []swarm.Secret
	nodes      []swarm.Node
	// leftOut names the services that would do their work again: jobs, and global ones that have ended for good.
	leftOut []string
	// ended names the services that have ended for good, and get no replicas.
	ended []string
	// missingNodes holds the hostnames of labeled nodes that are not in the destination. copyNodes sets it.
	missingNodes []string
}

// readSource reads the services that match filters and the objects they use. Without filters it also reads unused
// networks, configs and secrets.
func readSource(ctx context.Context, api client.APIClient, filters client.Filters) (*sourceSwarm, error) {
	services, err := api.ServiceList(ctx, client.ServiceListOptions{Filters: filters})
	if err != nil {
		return nil, err
	}

	tasks, err := api.TaskList(ctx, client.TaskListOptions{})
	if err != nil {
		return nil, err
	}

	tasksOf := map[string][]swarm.Task{}
	for _, t := range tasks.Items {
		tasksOf[t.ServiceID] = append(tasksOf[t.ServiceID], t)
	}

	src := &sourceSwarm{}
	var specs []swarm.ServiceSpec
	for _, s := range services.Items {
		if s.Spec.TaskTemplate.ContainerSpec != nil { // no plugin or network attachment
			src.addService(s, tasksOf[s.ID])
			specs = append(specs, s.Spec)
		}
	}

	return src, src.readObjects(ctx, api, specs, func(map[string]string) bool { return len(filters) == 0 })
}

// readObjects reads the nodes, and the networks, configs and secrets that specs use or whose labels are wanted.
func (src *sourceSwarm) readObjects(
	ctx context.Context,
	api client.APIClient,
	specs []swarm.ServiceSpec,
	isWanted func(labels map[string]string) bool,
) error {
	networks, err := api.NetworkList(ctx, client.NetworkListOptions{})
	if err != nil {
		return err
	}

	configs, err := api.ConfigList(ctx, client.ConfigListOptions{})
	if err != nil {
		return err
	}

	secrets, err := api.SecretList(ctx, client.SecretListOptions{})
	if err != nil {
		return err
	}

	nodes, err := api.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return err
	}

	used := map[string]bool{}
	for _, spec := range specs {
		maps.Copy(used, referencedObjects(&spec.TaskTemplate))
	}

	src.nodes, src.networks = nodes.Items, map[string]network.Network{}
	for _, n := range networks.Items {
		if !n.Ingress && (used[n.ID] || used[n.Name] || n.Scope == "swarm" && isWanted(n.Labels)) {
			src.networks[n.ID] = n.Network
		}
	}

	if err := src.readPredefined(ctx, api, specs); err != nil {
		return err
	}

	for _, c := range configs.Items {
		if used[c.ID] || isWanted(c.Spec.Labels) {
			inspected, err := api.ConfigInspect(ctx, c.ID, client.ConfigInspectOptions{})
			if err != nil {
				return err
			}

			src.configs = append(src.configs, inspected.Config)
		}
	}

	src.secrets = slices.DeleteFunc(secrets.Items, func(s swarm.Secret) bool {
		return !used[s.ID] && !isWanted(s.Spec.Labels)
	})

	return nil
}

// readPredefined finds "host" and "bridge" among the networks of specs. Docker's swarm has IDs of its own for them, and
// lists neither.
func (src *sourceSwarm) readPredefined(ctx context.Context, api client.APIClient, specs []swarm.ServiceSpec) error {
	src.predefined = map[string]string{}
	for _, spec := range specs {
		for _, n := range spec.TaskTemplate.Networks {
			if _, isListed := src.networks[n.Target]; isListed {
				continue
			}

			found, err := api.NetworkInspect(ctx, n.Target, client.NetworkInspectOptions{})
			if err != nil {
				return fmt.Errorf("service %s: %w", spec.Name, err)
			}

			src.predefined[n.Target] = found.Network.Name
		}
	}

	return nil
}

// referencedObjects returns the set of networks (by ID or name), configs and secrets (by ID) that t uses.
func referencedObjects(t *swarm.TaskSpec) map[string]bool {
	used := map[string]bool{}
	for _, n := range t.Networks {
		used[n.Target] = true
	}

	for _, c := range t.ContainerSpec.Configs {
		used[c.ConfigID] = true
	}

	for _, s := range t.ContainerSpec.Secrets {
		used[s.SecretID] = true
	}

	return used
}

// volumes returns the sorted names of the volumes that the services mount.
func (src *sourceSwarm) volumes() []string {
	names := map[string]bool{}
	for _, s := range src.services {
		for _, m := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
			if m.Type == mount.TypeVolume && m.Source != "" {
				names[m.Source] = true
			}
		}
	}

	return slices.Sorted(maps.Keys(names))
}

// unpinnedWithVolumes returns the sorted names of the services whose failover changes: Swarm would start their only
// replica on any node, with an empty volume.
func (src *sourceSwarm) unpinnedWithVolumes() []string {
	isLocal := func(m mount.Mount) bool {
		o := m.VolumeOptions
		hasOptions := o != nil && o.DriverConfig != nil &&
			len(o.DriverConfig.Options) > 0 && o.DriverConfig.Options["size"] == ""
		return m.Type == mount.TypeVolume && m.Source != "" && !hasOptions
	}
	pins := regexp.MustCompile(`^\s*node\.(id|hostname)\s*==`).MatchString

	var names []string
	for _, s := range src.services {
		t, mode := s.Spec.TaskTemplate, s.Spec.Mode.Replicated
		single := mode != nil && (mode.Replicas == nil || *mode.Replicas == 1)
		pinned := t.Placement != nil && slices.ContainsFunc(t.Placement.Constraints, pins)
		chosen := s.Spec.Labels["shoal.data"] != ""
		if single && !pinned && !chosen && slices.ContainsFunc(t.ContainerSpec.Mounts, isLocal) {
			names = append(names, s.Spec.Name)
		}
	}

	slices.Sort(names)
	return names
}
