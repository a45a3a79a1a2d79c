package control

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// SettingsWithoutEffect names the stored labels, options and fields that do nothing. Docker's API has no room for a
// warning when most objects are written, and older versions gave none.
func SettingsWithoutEffect(snap *store.Snapshot) (warnings []string) {
	addLabels := func(labels map[string]string, place cluster.LabelPlace, object string) {
		warnings = append(warnings, cluster.LabelWarnings(labels, place, object)...)
	}

	if s := snap.Swarm(); s != nil {
		addLabels(s.Spec.Labels, cluster.OnSwarm, "the swarm")
	}
	for n := range store.List[*cluster.Node](snap) {
		addLabels(n.Spec.Labels, cluster.OnNode, "node "+nodeName(n))
		addLabels(n.Description.Engine.Labels, cluster.OnEngine, "the engine of "+nodeName(n))
	}
	for s := range store.List[*cluster.Secret](snap) {
		addLabels(s.Spec.Labels, cluster.OnSecret, "secret "+s.Spec.Name)
	}
	for c := range store.List[*cluster.Config](snap) {
		addLabels(c.Spec.Labels, cluster.OnConfig, "config "+c.Spec.Name)
	}

	for n := range store.List[*cluster.Network](snap) {
		addLabels(n.Spec.Labels, cluster.OnNetwork, "network "+n.Spec.Name)
		ipam := cmp.Or(n.Spec.IPAMOptions, &swarm.IPAMOptions{})
		warnings = append(warnings, cluster.OverlayWarnings(n.Spec.Name, n.DriverState.Options, ipam.Driver.Options)...)
	}

	for s := range store.List[*cluster.Service](snap) {
		warnings = append(append(warnings, labelWarnings(s)...), fieldWarnings(s)...)
	}

	slices.Sort(warnings)
	return warnings
}

// idleSetting is a setting of a service that does nothing, with the reason or the way out.
type idleSetting struct{ setting, reason string }

// fieldWarnings names the settings of a service that are valid, and that its other settings leave without effect.
func fieldWarnings(s *cluster.Service) (warnings []string) {
	spec := &s.Spec
	for _, idle := range slices.Concat(
		idlePlacement(spec), idleContainerFields(&spec.TaskTemplate),
		idleAttachments(spec.TaskTemplate.Networks), idlePortLabels(s),
	) {
		warnings = append(warnings,
			fmt.Sprintf("%s has no effect on service %s: %s", idle.setting, spec.Name, idle.reason))
	}
	return warnings
}

func idlePlacement(spec *swarm.ServiceSpec) (idle []idleSetting) {
	p := cmp.Or(spec.TaskTemplate.Placement, &swarm.Placement{})
	for _, pref := range p.Preferences {
		key := cmp.Or(pref.Spread, &swarm.SpreadOver{}).SpreadDescriptor
		if _, isLabel := cluster.NodeLabel(key, &cluster.Node{}); !isLabel {
			idle = append(idle, idleSetting{"the preference spread=" + key, "write spread=node.labels.NAME"})
		}
	}
	return idle
}

func idleContainerFields(t *swarm.TaskSpec) (idle []idleSetting) {
	c := t.ContainerSpec
	if h := c.Healthcheck; h != nil && len(h.Test) > 0 {
		if !slices.Contains([]string{"", "NONE", "CMD", "CMD-SHELL"}, h.Test[0]) {
			idle = append(idle, idleSetting{"the health check", "its test must begin with CMD or CMD-SHELL"})
		}
	}

	for _, ref := range c.Secrets {
		if _, ok := cluster.SecretVariable(ref); ok && ref.File.Mode != 0 && ref.File.Mode&0o444 != 0o444 {
			idle = append(idle, idleSetting{"the mode of secret " + ref.SecretName, "every process gets a variable"})
		}
	}

	for _, ref := range c.Configs {
		if ref.File == nil {
			idle = append(idle, idleSetting{"config " + ref.ConfigName, "give it a file as its target"})
		}
	}

	if r := t.Resources; r != nil && r.MemorySwappiness != nil && *r.MemorySwappiness >= 0 {
		idle = append(idle, idleSetting{"with cgroup v2, the memory swappiness", "limit its swap instead"})
	}
	return idle
}

func idleAttachments(networks []swarm.NetworkAttachmentConfig) (idle []idleSetting) {
	known := []string{"com.docker.network.endpoint.ifname", "com.docker.network.endpoint.sysctls"}
	for _, n := range networks {
		if cluster.IsNodeLocalNetwork(n.Target) {
			if len(n.Aliases)+len(n.DriverOpts) > 0 {
				idle = append(idle, idleSetting{"an alias or option on network " + n.Target, "use an overlay network"})
			}
			continue
		}

		for _, key := range slices.Sorted(maps.Keys(n.DriverOpts)) {
			if !slices.Contains(known, key) && key != cluster.OptionAddress {
				idle = append(idle, idleSetting{
					fmt.Sprintf("the network option %q", key), "the known ones are " + strings.Join(known, " and "),
				})
			}
		}
	}
	return idle
}

// idlePortLabels returns the labels about connections to a service that gets none of that kind.
func idlePortLabels(s *cluster.Service) (idle []idleSetting) {
	const sticky, masquerade = "shoal.sticky", "shoal.publish.masquerade"
	labels, endpoint := s.Spec.Labels, endpointSpec(s.Spec)
	isOn := func(label string) bool {
		on, _ := strconv.ParseBool(labels[label]) // validated with the spec
		return on
	}

	switch {
	case !isOn(sticky):
	case s.WantsEdge():
		idle = append(idle, idleSetting{"through the edge, label " + sticky,
			"use traefik.http.services.NAME.loadbalancer.sticky.cookie"})
	case endpoint.Mode == swarm.ResolutionModeDNSRR:
		idle = append(idle, idleSetting{"label " + sticky, "with dnsrr, clients choose the task"})
	}

	if len(endpoint.Ports) > 0 {
		return idle
	}

	if cluster.HasPortLists(labels) {
		idle = append(idle, idleSetting{"label " + cluster.LabelPublishFrom,
			"it publishes no port; for a site of the edge, use the middleware ipallowlist"})
	}

	for _, label := range []string{cluster.LabelPublishAddress, masquerade, cluster.LabelBalancer} {
		if isOn(label) || label == cluster.LabelPublishAddress && labels[label] != "" {
			idle = append(idle, idleSetting{"label " + label, "it publishes no port"})
		}
	}
	return idle
}
