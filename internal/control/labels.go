package control

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

const labelPrefix = "shoal."

// The places on which a label is read, as messages name them.
const (
	onService = "the service (deploy.labels, or --label)"
	onVolume  = "the volume"
	onSwarm   = "the swarm"
	onNode    = "a node's engine"
	onConfig  = "a config"
)

// knownLabels holds Shoal's labels without [labelPrefix], by the place on which they have an effect.
var knownLabels = map[string][]string{
	onService: {
		"alert", "balancer", "data", "data.overlap", "depends-on", "devices", "dns", "edge", "http", "http.raw-path",
		"logs.keep", "privileged", "publish.address", "publish.masquerade", "rebalance", "shared", "sticky",
		"schedule", "schedule.concurrency", "schedule.deadline", "schedule.suspend", "schedule.timezone",
		"autoscale.connections", "autoscale.cpu", "autoscale.memory", "autoscale.max", "autoscale.min",
		"autoscale.down-step", "autoscale.down-window", "autoscale.up-step", "autoscale.up-window",
		"autoscale.tolerance",
	},
	onVolume: {
		"backup", "before", "before-in", "copies", "every", "freeze", "keep", "live", "recover-after", "shared",
	},
	onSwarm:  {"allow-privileged", "data", "floating-address", "max-replicas"},
	onNode:   {"ending", "instance"},
	onConfig: {"keeps", "stack.revision"},
}

// labelPlaces lists the keys of knownLabels, the likeliest first.
var labelPlaces = []string{onService, onVolume, onSwarm, onNode, onConfig}

// labelWarnings names the labels of a service, its containers and its volumes that look like Shoal's but have no
// effect, so that no user counts on a route or on copies that never come.
func labelWarnings(s *cluster.Service) (warnings []string) {
	check := func(labels map[string]string, place, object string) {
		for _, key := range slices.Sorted(maps.Keys(labels)) {
			if advice := adviseOnLabel(key, place); advice != "" {
				warnings = append(warnings, fmt.Sprintf("label %q has no effect on %s: %s", key, object, advice))
			}
		}
	}

	check(s.Spec.Labels, onService, "service "+s.Spec.Name)
	check(s.Spec.TaskTemplate.ContainerSpec.Labels, "", "the containers of "+s.Spec.Name)
	for _, m := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
		check(cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Labels, onVolume, "volume "+cmp.Or(m.Source, m.Target))
	}

	return append(warnings, valueWarnings(s)...)
}

// adviseOnLabel returns what to do about a label of Shoal's that is not read in this place, or "".
func adviseOnLabel(key, place string) string {
	if !strings.HasPrefix(strings.ToLower(key), labelPrefix) {
		return ""
	}
	if strings.HasPrefix(key, cluster.LabelPublishAddress+".") {
		key = cluster.LabelPublishAddress // see addressWarnings for the port
	}

	var all []string
	for _, p := range slices.Concat([]string{place}, labelPlaces) {
		all = append(all, knownLabels[p]...)
	}

	name := text.Nearest(strings.ToLower(key)[len(labelPrefix):], all)
	isKnown := key == labelPrefix+name
	if slices.Contains(knownLabels[place], name) {
		if isKnown {
			return ""
		}
		return "the nearest known label is " + labelPrefix + name
	}

	right := labelPlaces[slices.IndexFunc(labelPlaces, func(p string) bool {
		return slices.Contains(knownLabels[p], name)
	})]
	if isKnown {
		return "put it on " + right
	}
	return fmt.Sprintf("the nearest known label is %s%s, on %s", labelPrefix, name, right)
}

// valueWarnings names the service's labels that are valid and in their place, and still do nothing.
func valueWarnings(s *cluster.Service) (warnings []string) {
	warn := func(name, reason string) {
		if value, ok := s.Spec.Labels[name]; ok {
			warnings = append(warnings,
				fmt.Sprintf("label %s=%s has no effect on service %s: %s", name, value, s.Spec.Name, reason))
		}
	}

	if s.Spec.Labels[cluster.LabelAlert] == "" {
		warn(cluster.LabelAlert, "it takes on or off")
	}

	const shared = labelPrefix + "shared"
	if _, err := strconv.ParseBool(cmp.Or(s.Spec.Labels[shared], "true")); err != nil {
		warn(shared, "it takes true or false")
	}

	if len(s.Spec.TaskTemplate.ContainerSpec.Mounts) == 0 {
		warn(homes.LabelOverlap, "it mounts nothing")
	}

	return warnings
}
