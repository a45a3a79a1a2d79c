package cluster

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/reach"
)

// maxPortLabels bounds the work for each of a service's ports, and the chains that its ports need in the kernel.
const maxPortLabels = 100

// PortLabel returns the label that takes the place of [LabelPublishAddress] or [LabelPublishFrom] for some ports.
func PortLabel(label string, ports reach.PortRange) string { return label + "." + ports.String() }

// WithoutPorts returns the label whose place a [PortLabel] takes, and any other as it is.
func WithoutPorts(key string) string {
	for _, prefix := range []string{LabelPublishAddress + ".", LabelPublishFrom + "."} {
		if strings.HasPrefix(key, prefix) {
			return strings.TrimSuffix(prefix, ".")
		}
	}
	return key
}

// PortPublishing holds the routing options of each of a service's ports.
type PortPublishing struct {
	common *Publishing
	at     portExceptions[[]netip.Prefix]
	from   portExceptions[reach.Sources]
}

// portExceptions holds the parsed labels of one kind for single ports, sorted by label. Their ports do not overlap.
type portExceptions[T any] []portException[T]

type portException[T any] struct {
	label string
	ports reach.PortRange
	value T
}

func (e portException[T]) names(p swarm.PortConfig) bool {
	return e.ports.Covers(reach.PortRange{First: p.PublishedPort, Last: p.PublishedPort, Protocol: protocolOf(p)})
}

// find returns the exception for a port, or nil.
func (all portExceptions[T]) find(p swarm.PortConfig) *portException[T] {
	for i := range all {
		if all[i].names(p) {
			return &all[i]
		}
	}
	return nil
}

// PortPublishingOf parses the routing labels of a service or task, including those for single ports. If that fails for
// labels with a list, as an older leader may have stored them, the result admits nobody.
func PortPublishingOf(labels map[string]string) (p PortPublishing, err error) {
	p.common, err = PublishingOf(labels)
	if err == nil {
		p.at, err = parsePortLabels(labels, LabelPublishAddress, parsePublishAddresses)
	}
	if err == nil {
		p.from, err = parsePortLabels(labels, LabelPublishFrom, parseSources)
	}

	if err != nil && HasPortLists(labels) {
		p = PortPublishing{common: &Publishing{From: reach.Nobody}}
	}
	return p, err
}

// parsePortLabels parses the labels that take the place of base for single ports.
func parsePortLabels[T any](
	labels map[string]string,
	base string,
	parse func(label, value string) (T, error),
) (all portExceptions[T], err error) {
	var keys []string
	for key := range labels {
		if strings.HasPrefix(key, base+".") {
			keys = append(keys, key)
		}
	}
	if len(keys) > maxPortLabels {
		return nil, invalidArgument("%d labels %s.PORT are more than the limit of %d: use ranges, or split the service",
			len(keys), base, maxPortLabels)
	}

	slices.Sort(keys)
	for _, key := range keys {
		ports, ok := reach.ParsePortRange(strings.TrimPrefix(key, base+"."))
		if !ok {
			return all, invalidArgument(
				"invalid label %q: it must end in published ports, such as .8080, .53/udp or .8000-8010", key)
		}

		for _, e := range all {
			if e.ports.Overlaps(ports) {
				return all, invalidArgument("labels %s and %s name the same port: remove one", e.label, key)
			}
		}

		value, err := parse(key, labels[key])
		if err != nil {
			return all, err
		}

		all = append(all, portException[T]{key, ports, value})
	}

	return all, nil
}

// For returns the options of a port, and the label that sets its addresses.
func (p PortPublishing) For(port swarm.PortConfig) (options *Publishing, addressLabel string) {
	at, from := p.at.find(port), p.from.find(port)
	if at == nil && from == nil {
		return p.common, LabelPublishAddress
	}

	own, addressLabel := *cmp.Or(p.common, &Publishing{}), LabelPublishAddress
	if at != nil {
		own.At, addressLabel = at.value, at.label
	}
	if from != nil {
		own.From = from.value
	}
	return &own, addressLabel
}

// PortLabels returns the labels for the addresses of single ports, divided by whether they name any of the given ports.
func (p PortPublishing) PortLabels(ports []swarm.PortConfig) (used, unused []string) {
	for _, e := range p.at {
		if slices.ContainsFunc(ports, e.names) {
			used = append(used, e.label)
		} else {
			unused = append(unused, e.label)
		}
	}
	return used, unused
}
