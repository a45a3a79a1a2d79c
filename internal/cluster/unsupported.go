package cluster

import (
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// CheckServiceSupported returns a NotImplemented error for the first unsupported feature in a valid spec, so that it is
// rejected rather than silently ignored.
func CheckServiceSupported(spec swarm.ServiceSpec) error {
	if err := firstUnsupported(unsupportedTaskFeatures(&spec.TaskTemplate)); err != nil {
		return err
	}
	return firstUnsupported(unsupportedContainerFeatures(spec.TaskTemplate.ContainerSpec))
}

// firstUnsupported returns an error for the first requested feature in list, or nil.
func firstUnsupported(list []unsupportedFeature) error {
	for _, m := range list {
		if m.requested {
			return errdefs.ErrNotImplemented.WithMessage(fmt.Sprintf(
				"%s (%s) are not implemented by Shoal yet", m.description, m.field))
		}
	}
	return nil
}

// unsupportedFeature describes a feature that Shoal lacks, and whether a spec requests it.
type unsupportedFeature struct {
	requested   bool
	description string // a plural noun, for the error message
	field       string // the spec field that requests the feature
}

func unsupportedTaskFeatures(t *swarm.TaskSpec) []unsupportedFeature {
	return []unsupportedFeature{
		{t.Runtime == swarm.RuntimePlugin || t.PluginSpec != nil, "plugin services", "TaskTemplate.PluginSpec"},
		{t.NetworkAttachmentSpec != nil, "network attachments", "TaskTemplate.NetworkAttachmentSpec"},
		unsupportedLogDriver(t.LogDriver, "TaskTemplate.LogDriver"),
	}
}

// CheckTaskDefaultsSupported returns a NotImplemented error if a swarm's task defaults name an unsupported log driver.
func CheckTaskDefaultsSupported(d swarm.TaskDefaults) error {
	return firstUnsupported([]unsupportedFeature{unsupportedLogDriver(d.LogDriver, "TaskDefaults.LogDriver")})
}

func unsupportedLogDriver(d *swarm.Driver, field string) unsupportedFeature {
	drivers := []string{"fluentd", "gelf", "journald", "json-file", "local", "none", "syslog"}
	requested := d != nil && d.Name != "" && !slices.Contains(drivers, d.Name)
	return unsupportedFeature{requested, "log drivers other than " + strings.Join(drivers, ", "), field}
}

func unsupportedContainerFeatures(c *swarm.ContainerSpec) []unsupportedFeature {
	if c == nil {
		return nil
	}

	requested := c.Privileges != nil && !privilegesSupported(*c.Privileges)
	out := []unsupportedFeature{{requested, "credential specs and SELinux labels", "ContainerSpec.Privileges"}}
	for _, m := range c.Mounts {
		if m.Type == mount.TypeImage {
			what := "mounts of images other than " + SwarmImageHost + "/NAME@DIGEST"
			out = append(out, unsupportedFeature{SwarmImageID(m.Source) == "", what, "ContainerSpec.Mounts"})
			continue
		}

		out = append(out, unsupportedFeature{
			m.Type != mount.TypeBind && m.Type != mount.TypeTmpfs && m.Type != mount.TypeVolume,
			fmt.Sprintf("mounts of type %q", string(m.Type)), "ContainerSpec.Mounts",
		})
	}

	return out
}

// privilegesSupported reports whether the engine honors all the security options in p.
func privilegesSupported(p swarm.Privileges) bool {
	label := p.SELinuxContext
	return p.CredentialSpec == nil && (label == nil || label.User+label.Role+label.Type+label.Level == "")
}
