package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/lib/text"
)

const labelPrefix = "shoal."

// LabelBuilder sets whether a node builds the images of stacks: if true before all others, and if false never.
const LabelBuilder = "shoal.builder"

// LabelOwner on a mount's volume is the "UID:GID" that gets the volume's top folder while that is empty.
const LabelOwner = "shoal.owner"

// LabelTakeover is set by `shoal takeover`: on a service that it has stopped or tries in a dry run, and on the config
// that holds its progress.
const LabelTakeover = "shoal.takeover"

// LabelPlace is what carries a label, as messages name it.
type LabelPlace string

// The places of labels.
const (
	OnContainer LabelPlace = "the service's containers (labels, or --container-label)"
	OnService   LabelPlace = "the service (deploy.labels, or --label)"
	OnVolume    LabelPlace = "the volume"
	OnSwarm     LabelPlace = "the swarm"
	OnNode      LabelPlace = "a node"
	OnEngine    LabelPlace = "a node's engine"
	OnNetwork   LabelPlace = "a network"
	OnSecret    LabelPlace = "a secret"
	OnConfig    LabelPlace = "a config"
	OnTask      LabelPlace = "a task"
)

// listKnownLabels returns the names, without [labelPrefix] and ports, of the labels that have an effect on place.
func listKnownLabels(place LabelPlace) (names []string) {
	for _, group := range LabelTable() {
		for _, label := range group.LabelsOn(place) {
			names = append(names, strings.TrimPrefix(WithoutPorts(label.Name), labelPrefix))
		}
	}
	return names
}

// labelPlaces lists the places where a user can set labels, the likeliest first.
var labelPlaces = []LabelPlace{
	OnService, OnVolume, OnSwarm, OnNode, OnEngine, OnNetwork, OnSecret, OnConfig, OnContainer,
}

// LabelWarnings names the labels below "shoal." that have no effect in their place, each with the nearest known label
// or with where it belongs. object names what carries them.
func LabelWarnings(labels map[string]string, place LabelPlace, object string) (warnings []string) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if advice := cmp.Or(adviseOnLabel(key, place), adviseOnValue(key, labels[key])); advice != "" {
			warnings = append(warnings, fmt.Sprintf("label %q has no effect on %s: %s", key, object, advice))
		}
	}
	return warnings
}

// adviseOnValue returns what a label takes whose wrong values are not refused, or "" if this value is read.
func adviseOnValue(key, value string) string {
	_, err := strconv.ParseBool(value)
	isSwitch := slices.Contains([]string{"on", "off", "true", "false"}, strings.ToLower(value))
	switch {
	case key == LabelAlert && !isSwitch:
		return "it takes on or off"
	case key == labelPrefix+"shared" && value != "" && err != nil,
		(key == LabelShareImages || key == LabelAllowPrivileged || key == LabelBuilder) && err != nil:
		return "it takes true or false"
	}
	return ""
}

// adviseOnLabel returns what to do about a label of Shoal's that is not read in this place, or "".
func adviseOnLabel(key string, place LabelPlace) string {
	if !strings.HasPrefix(strings.ToLower(key), labelPrefix) || VersionLabels[key] != "" {
		return ""
	}
	key = WithoutPorts(key)
	if strings.HasPrefix(key, labelPrefix) && slices.Contains(listKnownLabels(place), key[len(labelPrefix):]) {
		return ""
	}

	var all []string
	for _, p := range slices.Concat([]LabelPlace{place}, labelPlaces) {
		all = append(all, listKnownLabels(p)...)
	}

	name := text.Nearest(strings.ToLower(key)[len(labelPrefix):], all)
	if slices.Contains(listKnownLabels(place), name) {
		return "the nearest known label is " + labelPrefix + name
	}

	places := labelPlaces
	if place == OnEngine { // the two kinds of a node's labels are easily confused
		places = slices.Concat([]LabelPlace{OnNode}, places)
	}

	hasLabel := func(p LabelPlace) bool { return slices.Contains(listKnownLabels(p), name) }
	right := places[slices.IndexFunc(places, hasLabel)]
	if key == labelPrefix+name {
		return "put it on " + string(right)
	}
	return fmt.Sprintf("the nearest known label is %s%s, on %s", labelPrefix, name, right)
}

// OverlayWarnings names the options of an overlay network that have no effect.
func OverlayWarnings(name string, options, ipamOptions map[string]string) (warnings []string) {
	known := []string{optionEncrypted, optionMTU, OptionVNI}
	for _, key := range slices.Sorted(maps.Keys(options)) {
		if !slices.Contains(known, key) {
			warnings = append(warnings, fmt.Sprintf("option %q has no effect on network %s: "+
				"the nearest known option is %s", key, name, text.Nearest(strings.ToLower(key), known)))
		}
	}

	for _, key := range slices.Sorted(maps.Keys(ipamOptions)) {
		warnings = append(warnings, fmt.Sprintf("IPAM option %q has no effect on network %s: remove it", key, name))
	}
	return warnings
}
