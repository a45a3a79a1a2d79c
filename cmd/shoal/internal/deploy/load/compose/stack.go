package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/distribution/reference"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/docker/cli/cli/compose/types"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/control/runnable"
	"shoal.dev/shoal/internal/lib/textfile"
)

// Stack holds the swarm objects that Compose files describe, under their full names.
type Stack struct {
	Name             string
	Networks         map[string]client.NetworkCreateOptions
	ExternalNetworks []string
	Secrets          []swarm.SecretSpec
	Configs          []swarm.ConfigSpec
	// GeneratedSecrets have no data, which the swarm creates.
	GeneratedSecrets []swarm.SecretSpec
	// Services has placeholders for the IDs of secrets and configs.
	Services []swarm.ServiceSpec

	adapter   *adapter
	config    *types.Config
	namespace convert.Namespace
	ports     map[string]string // service by claim
}

// maxServiceName is the length of a DNS label.
const maxServiceName = 63

var (
	errImage     = errors.New("invalid image reference")
	errPortInUse = errors.New("is already in use")
)

func (a *adapter) newStack(name string, cfg *types.Config) *Stack {
	return &Stack{
		Name:      name,
		Networks:  map[string]client.NetworkCreateOptions{},
		adapter:   a,
		config:    cfg,
		namespace: convert.NewNamespace(name),
		ports:     map[string]string{},
	}
}

// Clone returns a stack whose services, secrets and builds may be changed without changing s.
func (s *Stack) Clone() *Stack {
	c := *s
	c.Services, c.Secrets, c.adapter = slices.Clone(s.Services), slices.Clone(s.Secrets), new(*s.adapter)
	for i, spec := range c.Services {
		c.Services[i] = *cluster.CloneSpec(&spec)
	}

	c.adapter.builds = slices.Clone(s.adapter.builds)
	for i, b := range c.adapter.builds {
		c.adapter.builds[i] = new(*b)
	}
	return &c
}

// Edit changes the spec of a service, named as in the file.
func (s *Stack) Edit(service string, edit func(*swarm.ServiceSpec)) {
	for i := range s.Services {
		if s.Services[i].Name == s.namespace.Scope(service) {
			edit(&s.Services[i])
		}
	}
}

// ExternalVolumes returns the sorted names of the volumes that the files declare as external.
func (s *Stack) ExternalVolumes() (names []string) {
	for key, volume := range s.config.Volumes {
		if volume.External.External {
			names = append(names, cmp.Or(volume.Name, key))
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// ListEmpty returns the names of the secrets and configs whose content has no bytes.
func (s *Stack) ListEmpty() (secrets, configs []string) {
	for _, spec := range s.Secrets {
		if len(spec.Data) == 0 && spec.Driver == nil {
			secrets = append(secrets, spec.Name)
		}
	}
	for _, spec := range s.Configs {
		if len(spec.Data) == 0 {
			configs = append(configs, spec.Name)
		}
	}
	return secrets, configs
}

// Files returns the Compose files as they were read: those of the options but standard input, and those that they
// include or extend, which are named from the first file's folder like the attachments of a [Bundle].
func (s *Stack) Files() (given, referenced []File) {
	for _, file := range s.adapter.given {
		if file.name != "-" {
			given = append(given, File{Name: file.name, Text: file.text})
		}
	}

	for _, file := range s.adapter.referenced {
		referenced = append(referenced, File{Name: filepath.ToSlash(file.path), Text: file.text})
	}

	return given, referenced
}

// convertObjects fills s from its config. It checks each object with the functions that a manager uses.
func (s *Stack) convertObjects() *failure {
	var services, volumes []string
	networks := map[string]*types.ServiceNetworkConfig{}
	for _, svc := range s.config.Services {
		services = append(services, svc.Name)
		for _, v := range svc.Volumes {
			if v.Type == "volume" && v.Source != "" {
				volumes = append(volumes, v.Source)
			}
		}

		maps.Copy(networks, svc.Networks)
		if len(svc.Networks) == 0 {
			networks["default"] = nil
		}
	}

	s.checkVolumeLabels(volumes)
	for _, kind := range []struct {
		section   string
		names     []string
		add       func(*Stack, string) error
		readsFile bool
	}{
		{"services", services, (*Stack).addService, false},
		{"networks", slices.Sorted(maps.Keys(networks)), (*Stack).addNetwork, false},
		{"secrets", slices.Sorted(maps.Keys(s.config.Secrets)), (*Stack).addSecret, true},
		{"configs", slices.Sorted(maps.Keys(s.config.Configs)), (*Stack).addConfig, true},
	} {
		for _, name := range kind.names {
			f := &failure{section: kind.section, name: name}
			f.err = kind.add(s, name)
			if f.err == nil {
				continue
			}

			if a := s.adapter; a.isDeferred(object{kind.section, name}) {
				a.record(finding{text: f.err.Error(), fatal: true}, a.sources, kind.section, name)
				continue
			}

			if !kind.readsFile {
				f.retry = func() error {
					cfg, err := s.adapter.loadConfig()
					if err != nil {
						return err
					}
					return kind.add(s.adapter.newStack(s.Name, cfg), name)
				}
			}

			return f
		}
	}

	return nil
}

// checkVolumeLabels records the errors and warnings about the labels of volumes. Only a mount takes them to the swarm.
func (s *Stack) checkVolumeLabels(mounted []string) {
	a := s.adapter
	for name, volume := range s.config.Volumes {
		if !slices.Contains(mounted, name) {
			if len(cluster.OnlySettings(volume.Labels)) > 0 && len(a.disabled) == 0 {
				a.warnIgnored("no service mounts the volume", "volumes", name, "labels")
			}

			continue
		}

		_, err := cluster.CheckVolumeLabels(name, volume.Labels)
		badKey := ""
		for key, value := range volume.Labels {
			warnings, ownErr := cluster.CheckVolumeLabels(name, map[string]string{key: value})
			if err != nil && ownErr != nil && ownErr.Error() == err.Error() {
				badKey = key
			}
			if len(warnings) > 0 && (a.IsDeployed == nil || a.onlyValidates) { // in a deploy, the manager warns
				a.record(finding{text: warnings[0]}, a.sources, "volumes", name, "labels", key)
			}
		}

		if err != nil {
			f := finding{text: objectError("volume", name, err).Error(), fatal: true}
			a.record(f, a.sources, "volumes", name, "labels", badKey)
		}
	}
}

// objectError prefixes err, unless it is nil, with the object it is about.
func objectError(kind, name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s %s: %w", kind, name, err)
}

func (s *Stack) addNetwork(name string) error {
	s.adapter.checkNetworkRestrictions(name, s.config.Networks[name])
	s.checkBridgeOptions(name)
	s.warnAboutLabels(s.config.Networks[name].Labels, cluster.OnNetwork, "network "+name, "networks", name)
	for _, pool := range s.config.Networks[name].Ipam.Config {
		if _, err := netip.ParsePrefix(pool.Subnet); err != nil && pool.Subnet != "" { // docker/cli would drop it
			return fmt.Errorf("network %s: invalid subnet %q: write it like 10.1.0.0/24", name, pool.Subnet)
		}
	}

	networks, external := convert.Networks(s.namespace, s.config.Networks, map[string]struct{}{name: {}})
	s.ExternalNetworks = append(s.ExternalNetworks, external...)
	for fullName, o := range networks {
		o.Driver = cmp.Or(o.Driver, "overlay")
		s.adapter.applyPools(name, o.IPAM)
		if on, ok := s.adapter.ipv6[name]; ok {
			o.EnableIPv6 = &on
		}

		r := network.CreateRequest{
			Name:       fullName,
			Driver:     o.Driver,
			EnableIPv6: o.EnableIPv6,
			IPAM:       o.IPAM,
			Options:    o.Options,
		}
		if err := cmp.Or(cluster.ValidateNetwork(r), cluster.CheckNetworkSupported(r)); err != nil {
			return objectError("network", name, err)
		}

		s.Networks[fullName] = o
	}

	return nil
}

func (s *Stack) addSecret(name string) error {
	s.warnAboutLabels(s.config.Secrets[name].Labels, cluster.OnSecret, "secret "+name, "secrets", name)
	if isFromSwarm, err := s.takeFromSwarm(name); isFromSwarm {
		return objectError("secret", name, err)
	}

	secret := s.config.Secrets[name]
	data, ok := s.adapter.takeSecretContent(name, &secret)
	if !ok {
		return nil
	}

	data, err := readContent((*types.FileObjectConfig)(&secret), data)
	if err != nil {
		return objectError("secret", name, err)
	}

	specs, err := convert.Secrets(s.namespace, map[string]types.SecretConfig{name: secret})
	if len(specs) == 0 {
		return objectError("secret", name, explainFolder(err))
	}

	if secret.File == os.DevNull {
		specs[0].Data = data
	}

	s.Secrets = append(s.Secrets, specs[0])
	return objectError("secret", name, cluster.ValidateSecretSpec(specs[0], s.IsComposeMode()))
}

func (s *Stack) addConfig(name string) error {
	config := s.config.Configs[name]
	s.warnAboutLabels(config.Labels, cluster.OnConfig, "config "+name, "configs", name)
	data, ok := s.adapter.takeContent("config", name, (*types.FileObjectConfig)(&config))
	if !ok {
		return nil
	}

	data, err := readContent((*types.FileObjectConfig)(&config), data)
	if err != nil {
		return objectError("config", name, err)
	}

	specs, err := convert.Configs(s.namespace, map[string]types.ConfigObjConfig{name: config})
	if len(specs) == 0 {
		return objectError("config", name, explainFolder(err))
	}

	if config.File == os.DevNull {
		specs[0].Data = data
	}

	s.Configs = append(s.Configs, specs[0])
	return objectError("config", name, cluster.ValidateConfigSpec(specs[0], s.IsComposeMode()))
}

// readContent returns the content of a secret's or config's file, or inline if it has none. It points o at an empty file,
// because docker/cli would read one of any size.
func readContent(o *types.FileObjectConfig, inline []byte) ([]byte, error) {
	if o.External.External || o.Driver != "" || o.File == "" || o.File == os.DevNull {
		return inline, nil
	}

	data, err := textfile.ReadBytes(o.File, maxFileSize)
	o.File = os.DevNull
	return data, explainFolder(err)
}

// explainFolder adds advice to the error for a secret or config whose file is a folder. That is also the error for
// one without a file, since docker/cli then reads the project's folder.
func explainFolder(err error) error {
	if errors.Is(err, syscall.EISDIR) {
		return fmt.Errorf("`file` must name the file with its content: %w", err)
	}
	return err
}

// checkSources refuses a reference to a secret or config that does not say which one it means.
func checkSources(svc types.ServiceConfig) error {
	const format = "service %s: an entry of %s has no name: write the name, or set `source` to it"
	if slices.ContainsFunc(svc.Secrets, func(s types.ServiceSecretConfig) bool { return s.Source == "" }) {
		return fmt.Errorf(format, svc.Name, "secrets")
	}
	if slices.ContainsFunc(svc.Configs, func(c types.ServiceConfigObjConfig) bool { return c.Source == "" }) {
		return fmt.Errorf(format, svc.Name, "configs")
	}
	return nil
}

func (s *Stack) addService(name string) error {
	i := slices.IndexFunc(s.config.Services, func(svc types.ServiceConfig) bool { return svc.Name == name })
	svc := s.config.Services[i]
	if svc.Image == "" {
		return fmt.Errorf("%w for service %s: no image specified: set `image` or `build`", errImage, name)
	}
	if _, err := reference.ParseAnyReference(svc.Image); err != nil {
		return fmt.Errorf("%w for service %s: %w", errImage, name, err)
	}
	if err := checkSources(svc); err != nil {
		return err
	}
	if err := s.adapter.checkBindSources(svc); err != nil {
		return err
	}

	spec, err := s.convertService(svc)
	if err != nil {
		return err
	}

	if over := len(spec.Name) - maxServiceName; over > 0 && over < len(s.Name) {
		if p := s.adapter.Preview; p != nil {
			return fmt.Errorf("service %s: name must be %d characters or fewer, and the preview's name counts: "+
				"shorten %q or the service's name by %d", name, maxServiceName, p.Name, over)
		}
		return fmt.Errorf("service %s: name must be %d characters or fewer, and the stack's name counts: "+
			"give the stack one of at most %d, as with -p", name, maxServiceName, len(s.Name)-over)
	}

	s.warnAboutSubpaths(svc)
	s.adapter.checkRestrictions(name, &spec)
	s.warnAboutUnusedChecks(name, &spec)
	s.warnAboutLabels(spec.Labels, cluster.OnService, "service "+name, "services", name, "deploy")
	s.warnAboutLabels(svc.Labels, cluster.OnContainer, "the containers of "+name, "services", name)
	portErr := s.claimPorts(name, spec.EndpointSpec.Ports)
	s.Services = append(s.Services, spec)
	err = cmp.Or(s.validateSpec(spec), template.Check(&spec), cluster.CheckServiceSupported(spec))
	_, accessErr := cluster.ParseAccess(spec.Labels)
	err = cmp.Or(err, accessErr, portErr, s.checkRunnable(&spec), s.checkEdgeLabels(&spec))
	return objectError("service", name, err)
}

// validateSpec checks a service as the manager will, once the deploy has labeled it with its compatibility mode.
func (s *Stack) validateSpec(spec swarm.ServiceSpec) error {
	if s.IsComposeMode() {
		spec.Labels = maps.Clone(spec.Labels)
		spec.Labels[cluster.LabelCompatMode] = string(ModeCompose)
	} else if strings.Contains(s.namespace.Descope(spec.Name), ".") {
		return errors.New("name must be valid as a DNS name component: remove the dot, or " + switchMode)
	}
	return cluster.ValidateServiceSpec(spec)
}

// warnAboutLabels names the misspelled and misplaced labels of the object at path. A deploy warns about them later.
func (s *Stack) warnAboutLabels(labels map[string]string, place cluster.LabelPlace, owner string, path ...string) {
	if !s.adapter.onlyValidates {
		return
	}

	for key, value := range labels {
		for _, warning := range cluster.LabelWarnings(map[string]string{key: value}, place, owner) {
			s.adapter.record(finding{text: warning}, s.adapter.sources, append(path, "labels", key)...)
		}
	}
}

// checkRunnable leaves an existing service to the manager, which lets it keep settings that predate their check.
func (s *Stack) checkRunnable(spec *swarm.ServiceSpec) error {
	err := cmp.Or(runnable.Problems(spec)...)
	if err != nil && s.adapter.IsDeployed != nil && s.adapter.IsDeployed(spec.Name) {
		return nil
	}

	return err
}

// checkEdgeLabels asks for the edge's settings only if the default ones would refuse the service.
func (s *Stack) checkEdgeLabels(spec *swarm.ServiceSpec) error {
	if s.adapter.Edge == nil || new(cluster.EdgeSpec).CheckLabels(spec) == nil || s.adapter.Edge() == nil {
		return nil
	}
	return s.adapter.Edge().CheckLabels(spec)
}

// claimPorts returns errPortInUse if an earlier service publishes one of the ports in the routing mesh too.
func (s *Stack) claimPorts(service string, ports []swarm.PortConfig) error {
	if s.adapter.isDeferred(object{"services", service}) {
		return nil // if the service is deployed after all, the manager checks its ports
	}

	for _, p := range ports {
		if p.PublishedPort == 0 || p.PublishMode == swarm.PortConfigPublishModeHost {
			continue
		}

		claim := cluster.ClaimPort(string(cmp.Or(p.Protocol, network.TCP)), p.PublishedPort)
		if owner, taken := s.ports[claim]; taken {
			return fmt.Errorf("port '%d' %w by service '%s' as an ingress port", p.PublishedPort, errPortInUse, owner)
		}

		s.ports[claim] = service
	}

	return nil
}

func (s *Stack) convertService(svc types.ServiceConfig) (swarm.ServiceSpec, error) {
	alone := *s.config
	alone.Services = types.Services{svc}
	specs, err := convert.Services(context.Background(), s.namespace, &alone, offlineClient{})
	if err != nil {
		return swarm.ServiceSpec{}, err
	}

	spec := specs[svc.Name]
	s.adapter.extrasOf(svc.Name).apply(&spec.TaskTemplate)
	s.adapter.rootBindSources(svc.Name, spec.TaskTemplate.ContainerSpec)
	s.addAnchors(svc.Name, &spec)
	s.adapter.pinToFolder(svc.Name, &spec)
	s.keepBracesAsText(&spec)

	// docker/cli orders the targets of one source at random, which would replace the tasks at every deploy.
	c := spec.TaskTemplate.ContainerSpec
	slices.SortFunc(c.Secrets, func(a, b *swarm.SecretReference) int {
		return cmp.Or(cmp.Compare(a.SecretName, b.SecretName), cmp.Compare(a.File.Name, b.File.Name))
	})
	slices.SortFunc(c.Configs, func(a, b *swarm.ConfigReference) int {
		return cmp.Or(cmp.Compare(a.ConfigName, b.ConfigName), cmp.Compare(fmt.Sprint(a.File), fmt.Sprint(b.File)))
	})

	return spec, nil
}

// offlineClient lets docker/cli convert a service without a daemon: every secret and config exists, and has its name
// as its ID.
type offlineClient struct{ client.APIClient }

func (offlineClient) SecretList(_ context.Context, o client.SecretListOptions) (client.SecretListResult, error) {
	var list client.SecretListResult
	for name := range o.Filters["name"] {
		secret := swarm.Secret{ID: name}
		secret.Spec.Name = name
		list.Items = append(list.Items, secret)
	}
	return list, nil
}

func (offlineClient) ConfigList(_ context.Context, o client.ConfigListOptions) (client.ConfigListResult, error) {
	var list client.ConfigListResult
	for name := range o.Filters["name"] {
		config := swarm.Config{ID: name}
		config.Spec.Name = name
		list.Items = append(list.Items, config)
	}
	return list, nil
}
