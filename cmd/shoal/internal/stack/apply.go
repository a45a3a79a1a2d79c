package stack

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// apply sends the stack to the swarm, or to a dry run's copy.
func (d *deployment) apply(ctx context.Context) error {
	return runSteps(ctx, d.checkExternalNetworks, d.pruneServices, d.createNetworks, d.storeSecrets, d.storeConfigs,
		d.deployServices, d.unlabelLeftovers, d.checkRevisionSize)
}

// actions returns where Docker's lines such as "Creating service" go.
func (d *deployment) actions() io.Writer {
	if d.hasShownPlan {
		return io.Discard
	}
	return d.cli.Out()
}

// leftovers returns the sorted names of the stack's services that are not part of this deploy.
func (d *deployment) leftovers() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(d.current)), func(name string) bool {
		return slices.ContainsFunc(d.stack.Services, func(s swarm.ServiceSpec) bool { return s.Name == name })
	})
}

func (d *deployment) checkExternalNetworks(ctx context.Context) error {
	for _, name := range d.stack.ExternalNetworks {
		if !container.NetworkMode(name).IsUserDefined() {
			continue // every node has it
		}

		found, err := d.cli.Client().NetworkInspect(ctx, name, client.NetworkInspectOptions{})
		if errdefs.IsNotFound(err) {
			return fmt.Errorf("network %q is declared as external, but could not be found. "+
				"You need to create a swarm-scoped network before the stack is deployed", name)
		}
		if err != nil {
			return err
		}
		if scope := found.Network.Scope; scope != "swarm" {
			return fmt.Errorf("network %q is declared as external, but it is not in the right scope: %q instead of %q",
				name, scope, "swarm")
		}
	}

	return nil
}

func (d *deployment) pruneServices(ctx context.Context) error {
	if !isSet(d.flags, "prune") {
		return nil
	}

	for _, name := range d.leftovers() {
		fmt.Fprintln(d.actions(), "Removing service", name)
		_, err := d.cli.Client().ServiceRemove(ctx, d.current[name].ID, client.ServiceRemoveOptions{})
		if err != nil && !errdefs.IsNotFound(err) {
			return failedTo("remove service", name, err)
		}
	}

	return nil
}

// failedTo words err, unless it is nil, as Docker's deploy does.
func failedTo(action, name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("failed to %s %s: %w", action, name, err)
}

func (d *deployment) createNetworks(ctx context.Context) error {
	existing, err := d.cli.Client().NetworkList(ctx, client.NetworkListOptions{Filters: stackFilter(d.stack.Name)})
	if err != nil {
		return err
	}

	missing := maps.Clone(d.stack.Networks)
	for _, n := range existing.Items {
		if want, ok := missing[n.Name]; ok {
			d.warnAboutNetwork(n.Network, want)
		}

		delete(missing, n.Name)
	}

	for _, name := range slices.Sorted(maps.Keys(missing)) {
		fmt.Fprintln(d.actions(), "Creating network", name)
		if _, err := d.cli.Client().NetworkCreate(ctx, name, missing[name]); err != nil {
			return failedTo("create network", name, err)
		}
	}

	return nil
}

// warnAboutNetwork names the settings that an existing network keeps, although the files give others.
func (d *deployment) warnAboutNetwork(n network.Network, want client.NetworkCreateOptions) {
	for _, setting := range []struct {
		key        string
		have, want bool
	}{
		{"enable_ipv6", n.EnableIPv6, *cmp.Or(want.EnableIPv6, &n.EnableIPv6)},
		{"internal", n.Internal, want.Internal},
		{"attachable", n.Attachable, want.Attachable},
	} {
		if setting.have != setting.want {
			fmt.Fprintf(d.cli.Err(), "WARNING: network %s keeps %s: %t, which cannot change in place: "+
				"give the network a new name\n", n.Name, setting.key, setting.have)
		}
	}
}

func (d *deployment) storeSecrets(ctx context.Context) error {
	api := d.cli.Client()
	for _, spec := range d.stack.Secrets {
		action := "update secret"
		old, err := api.SecretInspect(ctx, spec.Name, client.SecretInspectOptions{})
		if err == nil {
			update := client.SecretUpdateOptions{Version: old.Secret.Version, Spec: spec}
			_, err = api.SecretUpdate(ctx, old.Secret.ID, update)
			latest, _ := api.SecretInspect(ctx, spec.Name, client.SecretInspectOptions{}) // only for the message
			if err == nil && latest.Secret.ID != "" && latest.Secret.ID != old.Secret.ID {
				fmt.Fprintln(d.actions(), "Rotating secret", spec.Name)
			}
		} else if errdefs.IsNotFound(err) {
			action = "create secret"
			fmt.Fprintln(d.actions(), "Creating secret", spec.Name)
			_, err = api.SecretCreate(ctx, client.SecretCreateOptions{Spec: spec})
		}
		if err != nil {
			return failedTo(action, spec.Name, err)
		}
	}

	return nil
}

func (d *deployment) storeConfigs(ctx context.Context) error {
	api := d.cli.Client()
	for _, spec := range d.stack.Configs {
		action := "update config"
		old, err := api.ConfigInspect(ctx, spec.Name, client.ConfigInspectOptions{})
		if err == nil {
			update := client.ConfigUpdateOptions{Version: old.Config.Version, Spec: spec}
			_, err = api.ConfigUpdate(ctx, old.Config.ID, update)
			latest, _ := api.ConfigInspect(ctx, spec.Name, client.ConfigInspectOptions{}) // only for the message
			if err == nil && latest.Config.ID != "" && latest.Config.ID != old.Config.ID {
				fmt.Fprintln(d.actions(), "Rotating config", spec.Name)
			}
		} else if errdefs.IsNotFound(err) {
			action = "create config"
			fmt.Fprintln(d.actions(), "Creating config", spec.Name)
			_, err = api.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: spec})
		}
		if err != nil {
			return failedTo(action, spec.Name, err)
		}
	}

	return nil
}
