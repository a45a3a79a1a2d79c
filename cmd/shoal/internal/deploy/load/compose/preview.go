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
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/lib/text"
)

// previewSuffix makes the name of the file that a preview reads in place of an environment file.
const previewSuffix = ".preview"

// timeZonePaths lists the host's files that a preview does without if it may not mount them, instead of being refused.
var timeZonePaths = []string{"/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo"}

// findPreviewVariable returns one of the variables from which files can build a preview's host names.
func (a *adapter) findPreviewVariable(name string) (string, bool) {
	switch {
	case a.Preview == nil:
	case name == "SHOAL_PREVIEW":
		return a.Preview.Name, true
	case name == "SHOAL_PREVIEW_DOMAIN":
		return cmp.Or(a.Preview.Domain, "invalid"), true // a rehearsal has no domain
	}
	return "", false
}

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

// nameEnvFile returns the path of the file that [adapter.readVariables] has read for path, or path if it has read none.
func (a *adapter) nameEnvFile(path string) string {
	if _, isRead := a.inputs.texts[a.storedPath(path+previewSuffix)]; isRead && a.Preview != nil {
		return path + previewSuffix
	}
	return path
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
	return slices.Concat(s.SecretFiles(), s.adapter.withheld, s.adapter.listPrivateFiles())
}

// listPrivateFiles returns the paths of all env files and secrets that any of the Compose files names. Production reads
// them even if the preview does not, because of an override or a profile.
func (a *adapter) listPrivateFiles() (paths []string) {
	add := func(entry any) {
		if path, ok := entry.(string); ok && path != "" && !strings.HasSuffix(path, previewSuffix) {
			paths = append(paths, a.hostPath(path))
		}
	}

	add(cluster.DotEnv)
	for _, file := range a.sources {
		for name := range mappingAt(file.dict, "services") {
			for _, entry := range asList(mappingAt(file.dict, "services", name)["env_file"]) {
				add(entry)
				add(mappingOf(entry)["path"])
			}
		}
		for name := range mappingAt(file.dict, "secrets") {
			add(mappingAt(file.dict, "secrets", name)["file"])
		}
	}
	return paths
}

// FitPreview gives the stack the preview's own objects and host names, and tells note what changes in each service.
// The manager derives the services again, and may narrow them further.
func (s *Stack) FitPreview(note func(service, change string)) {
	p := s.adapter.Preview
	ownName := func(name string) string {
		if slices.Contains(p.Shared, name) || name == cluster.HostNetwork || name == "none" {
			return name
		}
		return p.OwnName(name)
	}

	s.fitNetworks(ownName)

	egress := "public" // the default, where no policy says what is allowed
	if p.HasData() {
		egress = "none"
	}

	derived := preview.Derive(preview.Bounds{Preview: &p.Preview, Egress: cmp.Or(p.Egress, egress)}, s.Services)
	s.Services = derived.Services
	s.replaceHosts(derived.Hosts)

	configs := map[string]string{}
	for i, c := range s.Configs {
		s.Configs[i].Name = p.OwnName(c.Name)
		configs[c.Name] = s.Configs[i].Name
	}

	for i := range s.Services {
		spec := &s.Services[i]
		c := spec.TaskTemplate.ContainerSpec
		s.attachOwnNetworks(&spec.TaskTemplate, ownName)
		for _, r := range c.Secrets {
			r.SecretName = ownName(r.SecretName)
		}
		for _, r := range c.Configs {
			r.ConfigName = cmp.Or(configs[r.ConfigName], r.ConfigName)
		}

		lost := derived.Lost[spec.Name]
		if len(c.Secrets) > 0 {
			lost = append(lost, "secrets' values")
		}

		lost = append(lost, fitTimeZone(c)...)
		lost = append(lost, fitVolumes(&p.Preview, c)...)
		if len(lost) > 0 {
			note(spec.Name, "without production's "+text.List(slices.Compact(lost)))
		}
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

// attachOwnNetworks moves a service to the preview's networks. On a shared network its aliases would take production's
// requests, so they go to a second network that only the preview's services join.
func (s *Stack) attachOwnNetworks(t *swarm.TaskSpec, ownName func(string) string) {
	p := s.adapter.Preview

	var shared []swarm.NetworkAttachmentConfig
	for i, n := range t.Networks {
		if !slices.Contains(p.Shared, n.Target) {
			t.Networks[i].Target = ownName(n.Target)
			continue
		}

		shared = append(shared, swarm.NetworkAttachmentConfig{Target: n.Target})
		t.Networks[i].Target = p.OwnName(n.Target) + "-own"
		s.Networks[t.Networks[i].Target] = client.NetworkCreateOptions{
			Driver:   "overlay",
			Internal: true, // it must not add a route to the outside
			Labels:   map[string]string{cluster.LabelStack: s.Name},
		}
	}

	// A container's host name resolves on all its networks.
	if c := t.ContainerSpec; len(shared) > 0 && c.Hostname != "" {
		for i, n := range t.Networks {
			if isTemplate := strings.Contains(c.Hostname, "{{"); !isTemplate && !slices.Contains(n.Aliases, c.Hostname) {
				t.Networks[i].Aliases = append(n.Aliases, c.Hostname)
			}
		}
		c.Hostname = ""
	}

	t.Networks = append(t.Networks, shared...)
}

// fitTimeZone removes the mounts of the time zone that a preview may not have, and names what is lost by that.
func fitTimeZone(c *swarm.ContainerSpec) (lost []string) {
	isRefused := func(m mount.Mount) bool {
		return m.Type == mount.TypeBind && slices.Contains(timeZonePaths, m.Source) && !cluster.OnlyReadsTimeZone(m)
	}
	if !slices.ContainsFunc(c.Mounts, isRefused) {
		return nil
	}

	c.Mounts = slices.DeleteFunc(c.Mounts, isRefused)
	return []string{"time zone (set TZ instead)"}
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
		} else if hasBackupsOrReplicas(m) {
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

// hasBackupsOrReplicas reports whether a mount has other settings than those for checkpoints, which no preview misses.
func hasBackupsOrReplicas(m mount.Mount) bool {
	settings := cluster.SettingLabels(m)
	delete(settings, cluster.LabelCheckpoint)
	delete(settings, cluster.LabelFreeze)
	return len(settings) > 0
}
