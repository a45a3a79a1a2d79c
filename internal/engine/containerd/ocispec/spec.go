// Package ocispec translates Docker's container settings into an OCI runtime spec.
//
// It decides what Docker's defaults are and which settings this host rejects or ignores. [Host.ParseOptions] validates
// the settings when a container is created; [Builder.Build] produces the spec at each start. It knows neither the
// engine's directory layout nor containerd's stores, and changes the host only to create missing bind sources and to
// load the default AppArmor profile.
package ocispec

import (
	"context"
	"maps"

	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/ledger"
)

// Builder builds OCI specs. It holds the inputs that are the same for all containers.
type Builder struct {
	Host        *Host
	Donors      *ledger.Ledger // finds the containers whose namespaces are joined
	InitPath    string         // absolute path of shoal-init
	Init        bool           // default for --init
	CDISpecDirs []string       // nil means /etc/cdi and /var/run/cdi
}

// Paths locates one container's files on the host.
type Paths struct {
	Cgroup string   // in the form that the cgroup driver expects
	Layers []string // directories of the root filesystem, topmost first
	Etc    string   // directory with hostname, hosts and resolv.conf
	Shm    string   // source of /dev/shm; empty for a private tmpfs

	Volume func(i int) string         // source of Mounts[i], a volume or an image
	File   func(i int) string         // source of Files[i], a secret or a config
	Bind   func(source string) string // actual source of a bind mount
}

// Options holds the parsed capabilities, device rules and security options of a container.
type Options struct {
	capabilities []string
	deviceRules  []specs.LinuxDeviceCgroup
	security     securityOptions
}

// ParseOptions parses h. It rejects malformed values and security features that the host lacks.
func (host *Host) ParseOptions(h *container.HostConfig) (Options, error) {
	caps, err := resolveCapabilities(h)
	if err != nil {
		return Options{}, err
	}
	if err := checkDeviceModes(h); err != nil {
		return Options{}, err
	}

	rules, err := parseDeviceRules(h.DeviceCgroupRules)
	if err != nil {
		return Options{}, err
	}
	if err := checkDeviceRequests(h); err != nil {
		return Options{}, err
	}

	security, err := host.parseSecurityOptions(h)
	if err != nil {
		return Options{}, err
	}

	return Options{capabilities: caps, deviceRules: rules, security: security}, nil
}

// Build returns the OCI spec of c, whose network and files must be ready. opts must come from c's HostConfig.
func (b *Builder) Build(ctx context.Context, c *ledger.Container, opts Options, paths Paths) (*specs.Spec, error) {
	h := c.HostConfig
	namespaces, err := b.buildNamespaces(c)
	if err != nil {
		return nil, err
	}

	resources, err := b.Host.Resources(h)
	if err != nil {
		return nil, err
	}

	s := &specs.Spec{
		Version:     specs.Version,
		Hostname:    c.Config.Hostname,
		Root:        &specs.Root{Path: "rootfs", Readonly: h.ReadonlyRootfs},
		Annotations: maps.Clone(h.Annotations),
		Linux: &specs.Linux{
			CgroupsPath:   paths.Cgroup,
			MaskedPaths:   h.MaskedPaths,
			ReadonlyPaths: h.ReadonlyPaths,
			Namespaces:    namespaces,
			Sysctl:        map[string]string{},
			Resources:     resources,
		},
	}
	if h.UTSMode.IsHost() {
		s.Hostname = ""
	} else if name := c.Config.Domainname; name != "" {
		s.Linux.Sysctl["kernel.domainname"] = name // runc 1.1 ignores the spec's Domainname
	}
	maps.Copy(s.Linux.Sysctl, h.Sysctls)

	s.Process, err = b.buildProcess(c, paths.Layers)
	if err != nil {
		return nil, err
	}

	s.Mounts, err = b.buildMounts(c, paths)
	if err != nil {
		return nil, err
	}

	s.Linux.RootfsPropagation, err = rootPropagation(c, paths)
	if err != nil {
		return nil, err
	}
	if err := b.addInit(c, s); err != nil {
		return nil, err
	}
	if err := b.addVariables(c, s); err != nil {
		return nil, err
	}

	if h.NetworkMode.IsPrivate() {
		for k, v := range b.Host.networkSysctls() {
			if _, set := s.Linux.Sysctl[k]; !set {
				s.Linux.Sysctl[k] = v
			}
		}
	}

	if err := b.applyPrivileges(ctx, h, opts, s); err != nil {
		return nil, err
	}
	if err := b.injectCDIDevices(h, s); err != nil {
		return nil, err
	}

	return s, nil
}
