package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// volumeSearchTimeout and maxVolumeRequests limit the search of the nodes for old volumes.
	volumeSearchTimeout = 3 * time.Second
	maxVolumeRequests   = 16

	volumeAdvice = "a volume's options cannot change in place: " +
		"give it a new name, or remove its services and then the volume on every node"
)

// stackVolumes returns the driver of each volume that the services define, by name. It omits external volumes.
func stackVolumes(specs ...swarm.ServiceSpec) map[string]mount.Driver {
	volumes := map[string]mount.Driver{}
	for _, spec := range specs {
		for _, m := range cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
			if o := m.VolumeOptions; o != nil && o.Labels[convert.LabelNamespace] != "" {
				volumes[m.Source] = *cmp.Or(o.DriverConfig, &mount.Driver{})
			}
		}
	}
	return volumes
}

// driverChanges lists the keys that differ between two drivers, or returns "". The values may contain passwords.
func driverChanges(old, next mount.Driver) string {
	var keys []string
	if cmp.Or(old.Name, "local") != cmp.Or(next.Name, "local") {
		keys = append(keys, "driver")
	}

	for _, options := range []map[string]string{old.Options, next.Options} {
		for key := range options {
			if old.Options[key] != next.Options[key] {
				keys = append(keys, "driver_opts."+key)
			}
		}
	}

	slices.Sort(keys)
	return strings.Join(slices.Compact(keys), ", ")
}

// checkVolumes refuses to change the driver or options of a deployed volume. Nodes would keep the volume they have.
func checkVolumes(current map[string]swarm.Service, specs []swarm.ServiceSpec) error {
	wanted := stackVolumes(specs...)
	for _, service := range current {
		for name, driver := range stackVolumes(service.Spec) {
			if driverChanges(driver, wanted[name]) == "" {
				delete(wanted, name) // already deployed, even if a leftover service disagrees
			}
		}
	}

	var errs []error
	for _, service := range slices.Sorted(maps.Keys(current)) {
		existing := stackVolumes(current[service].Spec)
		for _, name := range slices.Sorted(maps.Keys(existing)) {
			next, ok := wanted[name]
			if changes := driverChanges(existing[name], next); ok && changes != "" {
				errs = append(errs,
					fmt.Errorf("volume %s of service %s: %s changed, but %s", name, service, changes, volumeAdvice))
			}
		}
	}

	return errors.Join(errs...)
}

// warnAboutOldVolumes names the nodes that have one of the stack's volumes with other options, as after `stack rm`.
// That can be intended, so it is no error. Nodes that do not respond are skipped.
func warnAboutOldVolumes(ctx context.Context, cli command.Cli, w io.Writer, stack *compose.Stack) {
	wanted := stackVolumes(stack.Services...)
	maps.DeleteFunc(wanted, func(_ string, d mount.Driver) bool {
		return len(d.Options) == 0 || strings.Contains(fmt.Sprint(d.Options), "{{") // templates differ by task
	})
	if len(wanted) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, volumeSearchTimeout)
	defer cancel()

	nodes, _ := cli.Client().NodeList(ctx, client.NodeListOptions{}) // the deploy reports the error
	warnings := make([]string, len(nodes.Items))
	askNodes(cli, nodes.Items, func(api client.APIClient, i int) error {
		warnings[i] = describeOldVolumes(ctx, api, nodes.Items[i].Description.Hostname, wanted)
		return nil
	})

	for warning := range strings.Lines(strings.Join(warnings, "")) {
		fmt.Fprint(w, warning)
	}
}

// askNodes calls ask concurrently, with a client for each node that is ready and the node's index. It returns the names
// of the other nodes, and of those for which ask has failed.
func askNodes(cli command.Cli, nodes []swarm.Node, ask func(api client.APIClient, i int) error) (silent []string) {
	hasAnswered := make([]bool, len(nodes))
	var group errgroup.Group
	group.SetLimit(maxVolumeRequests)
	for i, node := range nodes {
		if node.Status.State != swarm.NodeStateReady {
			continue
		}

		group.Go(func() error {
			api, err := daemon.NewClient(cli.Client(), shoalapi.HeaderNode, node.ID)
			if err != nil {
				return err
			}
			defer api.Close()

			hasAnswered[i] = ask(api, i) == nil
			return nil
		})
	}

	_ = group.Wait() // a node without a client has not answered
	for i, node := range nodes {
		if !hasAnswered[i] {
			silent = append(silent, node.Description.Hostname)
		}
	}
	return silent
}

// describeOldVolumes returns a warning line for each wanted volume that a node has with other options.
func describeOldVolumes(ctx context.Context, api client.APIClient, node string, wanted map[string]mount.Driver) string {
	var out strings.Builder
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		found, err := api.VolumeInspect(ctx, name, client.VolumeInspectOptions{})
		changes := driverChanges(mount.Driver{Name: found.Volume.Driver, Options: found.Volume.Options}, wanted[name])
		if err == nil && changes != "" {
			fmt.Fprintf(&out, "WARNING: volume %s exists on node %s with different %s; %s\n",
				name, node, changes, volumeAdvice)
		}
	}

	return out.String()
}
