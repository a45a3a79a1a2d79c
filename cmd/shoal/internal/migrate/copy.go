package migrate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster"
)

// copier creates the source swarm's objects in the destination swarm.
type copier struct {
	*sourceSwarm
	api  client.APIClient
	auth func(image string) (string, error)
	// ids maps IDs in the source to IDs in the destination.
	ids map[string]string
	// olderSecrets names the secrets that the destination had before the source did.
	olderSecrets []string
	// skipped lists the objects that already existed, such as "network shop_default".
	skipped []string
	// withoutLogin lists the registries of the new services for which the client has no login.
	withoutLogin []string
	// warnings holds what the destination has said of the new services.
	warnings []string
}

// copyTo creates the objects that the destination lacks. auth returns the encoded registry credentials for an image.
func (src *sourceSwarm) copyTo(
	ctx context.Context,
	api client.APIClient,
	secretsDir string,
	auth func(image string) (string, error),
) (*copier, error) {
	c := &copier{
		sourceSwarm: src,
		api:         api,
		auth:        auth,
		ids:         map[string]string{},
	}
	if err := c.copyObjects(ctx, readSecretFiles(secretsDir)); err != nil {
		return nil, err
	}
	if err := c.copyServices(ctx); err != nil {
		return nil, err
	}

	return c, nil
}

// copyObjects copies all that services refer to.
func (c *copier) copyObjects(ctx context.Context, read SecretReader) error {
	for _, step := range []func(context.Context) error{c.copyNodes, c.copyNetworks, c.copyConfigs} {
		if err := step(ctx); err != nil {
			return err
		}
	}

	return c.copySecrets(ctx, read)
}

// copyNodes copies labels to the nodes that ids pairs, or else to those with the same hostname. Existing labels keep
// their values.
func (c *copier) copyNodes(ctx context.Context) error {
	existing, err := c.api.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return err
	}

	c.missingNodes = nil
	for _, old := range c.nodes {
		i := slices.IndexFunc(existing.Items, func(n swarm.Node) bool {
			if id, ok := c.ids[old.ID]; ok {
				return n.ID == id
			}

			return n.Description.Hostname == old.Description.Hostname
		})
		if i < 0 {
			if len(old.Spec.Labels) > 0 {
				c.missingNodes = append(c.missingNodes, old.Description.Hostname)
			}

			continue
		}

		n := existing.Items[i]
		c.ids[old.ID] = n.ID
		labels := maps.Clone(old.Spec.Labels)
		if labels == nil {
			labels = map[string]string{}
		}

		maps.Copy(labels, n.Spec.Labels)
		if maps.Equal(labels, n.Spec.Labels) || len(labels) == 0 {
			continue
		}

		n.Spec.Labels = labels
		if _, err := c.api.NodeUpdate(ctx, n.ID, client.NodeUpdateOptions{
			Version: n.Version,
			Spec:    n.Spec,
		}); err != nil {
			return fmt.Errorf("node %s: %w", n.Description.Hostname, err)
		}
	}

	return nil
}

func (c *copier) copyNetworks(ctx context.Context) error {
	for _, id := range slices.Sorted(maps.Keys(c.networks)) {
		n := c.networks[id]
		existing, err := c.api.NetworkInspect(ctx, n.Name, client.NetworkInspectOptions{})
		if err == nil {
			c.ids[id] = existing.Network.ID
			if n.Scope == "swarm" {
				c.skipped = append(c.skipped, "network "+n.Name)
			}

			continue
		}

		if !errdefs.IsNotFound(err) {
			return fmt.Errorf("network %s: %w", n.Name, err)
		}

		options := maps.Clone(n.Options)
		delete(options, cluster.OptionVNI) // the destination assigns its own
		created, err := c.api.NetworkCreate(ctx, n.Name, client.NetworkCreateOptions{
			Driver:     n.Driver,
			EnableIPv6: &n.EnableIPv6,
			IPAM:       &n.IPAM,
			Internal:   n.Internal,
			Attachable: n.Attachable,
			Options:    options,
			Labels:     n.Labels,
		})
		if err != nil {
			return fmt.Errorf("network %s: %w", n.Name, err)
		}

		c.ids[id] = created.ID
	}

	return nil
}

func (c *copier) copyConfigs(ctx context.Context) error {
	for _, old := range c.configs {
		existing, err := c.api.ConfigInspect(ctx, old.Spec.Name, client.ConfigInspectOptions{})
		switch {
		case err == nil && !bytes.Equal(existing.Config.Spec.Data, old.Spec.Data):
			return fmt.Errorf("config %s already exists with different content: remove it, or rename one of them",
				old.Spec.Name)
		case err == nil:
			c.ids[old.ID] = existing.Config.ID
			c.skipped = append(c.skipped, "config "+old.Spec.Name)
			continue
		case !errdefs.IsNotFound(err):
			return fmt.Errorf("config %s: %w", old.Spec.Name, err)
		}

		created, err := c.api.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: old.Spec})
		if err != nil {
			return fmt.Errorf("config %s: %w", old.Spec.Name, err)
		}

		c.ids[old.ID] = created.ID
	}

	return nil
}

// copySecrets creates the missing secrets.
func (c *copier) copySecrets(ctx context.Context, read SecretReader) error {
	var missing []swarm.Secret
	for _, old := range c.secrets {
		name := old.Spec.Name
		existing, err := c.api.SecretInspect(ctx, name, client.SecretInspectOptions{})
		switch {
		case errdefs.IsNotFound(err):
			missing = append(missing, old)
			continue
		case err != nil:
			return fmt.Errorf("secret %s: %w", name, err)
		case existing.Secret.CreatedAt.Before(old.CreatedAt):
			c.olderSecrets = append(c.olderSecrets, name)
		}

		c.ids[old.ID] = existing.Secret.ID
		c.skipped = append(c.skipped, "secret "+name)
	}

	data, err := read(ctx, slices.DeleteFunc(slices.Clone(missing), func(s swarm.Secret) bool {
		return s.Spec.Driver != nil
	}))
	if err != nil {
		return err
	}

	for _, old := range missing {
		old.Spec.Data = data[old.ID]
		created, err := c.api.SecretCreate(ctx, client.SecretCreateOptions{Spec: old.Spec})
		if err != nil {
			return fmt.Errorf("secret %s: %w", old.Spec.Name, err)
		}

		c.ids[old.ID] = created.ID
	}

	return nil
}

// readSecretFiles returns a reader of the files in dir, which are named after the secrets.
func readSecretFiles(dir string) SecretReader {
	return func(_ context.Context, secrets []swarm.Secret) (map[string][]byte, error) {
		data := map[string][]byte{}
		var missing []string
		for _, s := range secrets {
			err := fs.ErrNotExist
			if dir != "" {
				data[s.ID], err = fs.ReadFile(os.DirFS(dir), s.Spec.Name) // DirFS keeps the name from escaping dir
			}

			if errors.Is(err, fs.ErrNotExist) {
				missing = append(missing, s.Spec.Name)
			} else if err != nil {
				return nil, fmt.Errorf("secret %s: %w", s.Spec.Name, err)
			}
		}

		if len(missing) > 0 {
			return nil, fmt.Errorf("the content of secrets is missing, because Docker's API does not return it. "+
				"Save each secret to a file of the same name and pass the directory with --secrets, "+
				"or create them in this swarm first: %s", strings.Join(missing, ", "))
		}

		return data, nil
	}
}

func (c *copier) copyServices(ctx context.Context) error {
	for _, s := range c.services {
		name := s.Spec.Name
		_, err := c.api.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
		if err == nil {
			c.skipped = append(c.skipped, "service "+name)
			continue
		}

		if !errdefs.IsNotFound(err) {
			return fmt.Errorf("service %s: %w", name, err)
		}

		auth, err := c.auth(s.Spec.TaskTemplate.ContainerSpec.Image)
		if err != nil {
			return fmt.Errorf("service %s: %w", name, err)
		}

		registry := cluster.Registry(s.Spec.TaskTemplate.ContainerSpec.Image)
		if !cluster.HasLogin(auth) && !slices.Contains(c.withoutLogin, registry) {
			c.withoutLogin = append(c.withoutLogin, registry)
		}

		created, err := c.api.ServiceCreate(ctx, client.ServiceCreateOptions{
			Spec:                c.translateIDs(s.Spec),
			EncodedRegistryAuth: auth,
		})
		if err != nil {
			return fmt.Errorf("service %s: %w", name, err)
		}

		c.warnings = append(c.warnings, created.Warnings...)
	}

	return nil
}

// translateIDs returns a copy of s with the source's IDs replaced by the destination's.
func (c *copier) translateIDs(s swarm.ServiceSpec) swarm.ServiceSpec {
	t := &s.TaskTemplate
	t.Networks = slices.Clone(t.Networks)
	for i, n := range t.Networks {
		t.Networks[i].Target = cmp.Or(c.ids[n.Target], c.predefined[n.Target], n.Target)
	}

	spec := *t.ContainerSpec
	t.ContainerSpec = &spec
	spec.Configs, spec.Secrets = slices.Clone(spec.Configs), slices.Clone(spec.Secrets)
	for i, r := range spec.Configs {
		r := *r
		r.ConfigID = c.ids[r.ConfigID]
		spec.Configs[i] = &r
	}

	for i, r := range spec.Secrets {
		r := *r
		r.SecretID = c.ids[r.SecretID]
		spec.Secrets[i] = &r
	}

	if t.Placement != nil {
		p := *t.Placement
		t.Placement = &p
		p.Constraints = slices.Clone(p.Constraints)
		for i := range p.Constraints { // such as node.id==…
			for old, id := range c.ids {
				p.Constraints[i] = strings.ReplaceAll(p.Constraints[i], old, id)
			}
		}
	}

	return s
}
