package compose

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// previewSuffix makes the name of the file that a preview reads in place of an environment file.
const previewSuffix = ".preview"

// productionLabels lists Shoal's labels, each with those below it, that a preview's services lose.
var productionLabels = strings.Fields("autoscale balancer canary dns image logs publish shared")

// AddPreviewFile adds the compose.preview.yaml beside the first file, if there is one.
func (o *Options) AddPreviewFile() {
	names := []string{"compose.preview.yaml", "compose.preview.yml"}
	for _, path := range o.findExisting(filepath.Dir(o.Files[0]), names) {
		if !slices.Contains(o.Files, path) {
			o.Files = append(slices.Clip(o.Files), path)
		}
	}
}

// readVariables returns the text of a file with variables. They may be production's, so a preview reads another.
func (a *adapter) readVariables(path string) (string, error) {
	if a.Preview == nil || strings.HasSuffix(path, previewSuffix) {
		return a.readInput(path)
	}

	warns := !slices.Contains(a.withheld, a.hostPath(path)) && !slices.Contains(a.Stored.Files, a.storedPath(path))
	a.withheld = append(a.withheld, a.hostPath(path))

	content, err := a.readInput(path + previewSuffix)
	if !errors.Is(err, fs.ErrNotExist) {
		return content, err
	}

	if _, err := a.readEnvFile(path); warns && (err == nil || filepath.Base(path) != ".env") {
		name := filepath.Base(path)
		warning := "a preview does not read it: put the values for previews into " + name + previewSuffix
		a.findings = append(a.findings, finding{file: name, text: warning})
	}
	return "", nil
}

// withholds reports whether a secret, named as in the file, is not read because the stack is a preview.
func (a *adapter) withholds(secret string) bool {
	return a.Preview != nil && !slices.Contains(a.Preview.Shared, secret)
}

// WithheldFiles returns the paths of the files with secrets and variables, if a preview must not get them.
func (s *Stack) WithheldFiles() []string {
	if s.adapter.Preview == nil {
		return nil
	}
	return slices.Concat(s.SecretFiles(), s.adapter.withheld)
}

// FitPreview changes the stack so that it passes the fence of its preview, and tells note what each service loses.
// servesHTTP tells the ports that get a route if the stack has none.
func (s *Stack) FitPreview(servesHTTP func(port uint32) bool, note func(service, change string)) {
	p := s.adapter.Preview
	ownName := func(name string) string {
		if slices.Contains(p.Shared, name) || name == cluster.HostNetwork || name == "none" {
			return name
		}
		return p.OwnName(name)
	}

	s.fitNetworks(ownName)
	routePorts(s.Services, servesHTTP)
	routes := planRoutes(&p.Preview, s.Services)

	configs := map[string]string{}
	for i, c := range s.Configs {
		s.Configs[i].Name = p.OwnName(c.Name)
		configs[c.Name] = s.Configs[i].Name
	}

	for i := range s.Services {
		spec := cluster.CloneSpec(&s.Services[i]) // services share the labels of a volume
		c := spec.TaskTemplate.ContainerSpec
		for i, n := range spec.TaskTemplate.Networks {
			spec.TaskTemplate.Networks[i].Target = ownName(n.Target)
		}
		for _, r := range c.Secrets {
			r.SecretName = ownName(r.SecretName)
		}
		for _, r := range c.Configs {
			r.ConfigName = cmp.Or(configs[r.ConfigName], r.ConfigName)
		}

		routes.rewrite(spec)
		lost := slices.Concat(shrinkService(spec), fitEgress(p, spec.Labels), fitVolumes(&p.Preview, c))
		if len(lost) > 0 {
			note(spec.Name, "without production's "+text.List(slices.Compact(lost)))
		}
		s.Services[i] = *spec
	}
}

// fitNetworks gives the preview a network of its own for each that is not shared with it.
func (s *Stack) fitNetworks(ownName func(string) string) {
	for _, name := range s.ExternalNetworks {
		s.Networks[name] = client.NetworkCreateOptions{}
	}

	written := s.Networks
	s.Networks, s.ExternalNetworks = map[string]client.NetworkCreateOptions{}, nil
	for _, name := range slices.Sorted(maps.Keys(written)) {
		n := written[name]
		if !strings.HasPrefix(ownName(name), s.Name+"_") {
			s.ExternalNetworks = append(s.ExternalNetworks, name)
			continue
		}

		n.Driver, n.IPAM, n.Labels = "overlay", nil, map[string]string{cluster.LabelStack: s.Name}
		s.Networks[ownName(name)] = n
	}
}

// shrinkService takes from a service what only production needs, and names that.
func shrinkService(spec *swarm.ServiceSpec) (lost []string) {
	if r := spec.Mode.Replicated; spec.Mode.Global != nil || r != nil && r.Replicas != nil && *r.Replicas > 1 {
		spec.Mode = swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: new(uint64(1))}}
		lost = append(lost, "further replicas")
	}
	if len(spec.EndpointSpec.Ports) > 0 {
		spec.EndpointSpec.Ports = nil
		lost = append(lost, "ports")
	}
	if r := spec.TaskTemplate.Resources; r != nil && r.Reservations != nil {
		r.Reservations = nil
		lost = append(lost, "reservations")
	}
	if cluster.Scheduled(spec) {
		spec.Labels[cluster.LabelSuspend] = "true"
		lost = append(lost, "schedule")
	}
	if len(spec.TaskTemplate.ContainerSpec.Secrets) > 0 {
		lost = append(lost, "secrets' values")
	}

	for _, family := range productionLabels {
		family = "shoal." + family
		for key := range spec.Labels {
			if strings.HasPrefix(key+".", family+".") {
				delete(spec.Labels, key)
				lost = append(lost, family)
			}
		}
	}

	spec.TaskTemplate.LogDriver, spec.Labels[cluster.LabelAlert] = nil, "off"
	return lost
}

// fitVolumes makes each volume a plain one of the preview, and names what is lost by that.
func fitVolumes(p *cluster.Preview, c *swarm.ContainerSpec) (lost []string) {
	for i, m := range c.Mounts {
		if m.Type != mount.TypeVolume || m.Source == "" {
			continue
		}

		o := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{})
		isReplaced := m.Source != p.OwnName(m.Source) || o.DriverConfig != nil
		if isReplaced && !slices.Contains(p.Copied, p.OwnName(m.Source)) {
			lost = append(lost, "volume "+p.ShortName(m.Source))
		} else if len(cluster.SettingLabels(m)) > 0 {
			lost = append(lost, "backups or volume replicas")
		}

		kept := map[string]string{cluster.LabelStack: p.ID}
		if owner := o.Labels[cluster.LabelOwner]; owner != "" {
			kept[cluster.LabelOwner] = owner
		}
		o.Labels, o.DriverConfig = kept, nil
		c.Mounts[i].Source, c.Mounts[i].VolumeOptions = p.OwnName(m.Source), o
	}
	return lost
}
