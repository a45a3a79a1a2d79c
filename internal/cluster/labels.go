package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/lib/text"
)

const labelPrefix = "shoal."

// LabelPlace is what carries a label, as messages name it.
type LabelPlace string

// The places of labels. None has an effect on a container.
const (
	OnContainer LabelPlace = "a container"
	OnService   LabelPlace = "the service (deploy.labels, or --label)"
	OnVolume    LabelPlace = "the volume"
	onSwarm     LabelPlace = "the swarm"
	onNode      LabelPlace = "a node's engine"
	onConfig    LabelPlace = "a config"
)

// knownLabels holds Shoal's labels without [labelPrefix], by the place on which they have an effect.
var knownLabels = map[LabelPlace][]string{
	OnService: {
		"alert", "balancer", "data", "data.overlap", "depends-on", "devices", "dns", "edge", "http", "http.raw-path",
		"logs.keep", "privileged", "publish.address", "publish.masquerade", "rebalance", "shared", "sticky",
		"schedule", "schedule.concurrency", "schedule.deadline", "schedule.suspend", "schedule.timezone",
		"autoscale.connections", "autoscale.cpu", "autoscale.memory", "autoscale.max", "autoscale.min",
		"autoscale.down-step", "autoscale.down-window", "autoscale.up-step", "autoscale.up-window",
		"autoscale.tolerance",
	},
	OnVolume: {
		"backup", "before", "before-in", "copies", "every", "freeze", "keep", "live", "recover-after", "shared",
	},
	onSwarm:  {"allow-privileged", "data", "floating-address", "max-replicas"},
	onNode:   {"ending", "instance"},
	onConfig: {"keeps", "stack.revision"},
}

// labelPlaces lists the keys of knownLabels, the likeliest first.
var labelPlaces = []LabelPlace{OnService, OnVolume, onSwarm, onNode, onConfig}

// LabelWarnings names the labels below "shoal." that have no effect in their place, each with the nearest known label
// or with where it belongs. object names what carries them.
func LabelWarnings(labels map[string]string, place LabelPlace, object string) (warnings []string) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if advice := adviseOnLabel(key, place); advice != "" {
			warnings = append(warnings, fmt.Sprintf("label %q has no effect on %s: %s", key, object, advice))
		}
	}
	return warnings
}

// adviseOnLabel returns what to do about a label of Shoal's that is not read in this place, or "".
func adviseOnLabel(key string, place LabelPlace) string {
	if !strings.HasPrefix(strings.ToLower(key), labelPrefix) {
		return ""
	}
	if strings.HasPrefix(key, LabelPublishAddress+".") {
		key = LabelPublishAddress // the rest names a port
	}

	var all []string
	for _, p := range slices.Concat([]LabelPlace{place}, labelPlaces) {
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

	right := labelPlaces[slices.IndexFunc(labelPlaces, func(p LabelPlace) bool {
		return slices.Contains(knownLabels[p], name)
	})]
	if isKnown {
		return "put it on " + string(right)
	}
	return fmt.Sprintf("the nearest known label is %s%s, on %s", labelPrefix, name, right)
}
