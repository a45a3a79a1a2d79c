package cluster

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// maxPortLabels bounds the work for each of a service's ports, and the chains that its ports need in the kernel.
const maxPortLabels = 100

// PortRange is a range of published ports.
type PortRange struct {
	First, Last uint32
	Protocol    string // empty for all
}

// AddressLabel returns the label that takes the place of [LabelPublishAddress] for these ports.
func (r PortRange) AddressLabel() string {
	label := fmt.Sprintf("%s.%d", LabelPublishAddress, r.First)
	if r.Last != r.First {
		label += fmt.Sprintf("-%d", r.Last)
	}
	if r.Protocol != "" {
		label += "/" + r.Protocol
	}

	return label
}

func (r PortRange) overlaps(o PortRange) bool {
	return r.First <= o.Last && o.First <= r.Last && (r.Protocol == "" || o.Protocol == "" || r.Protocol == o.Protocol)
}

func (r PortRange) contains(p swarm.PortConfig) bool {
	return r.First <= p.PublishedPort && p.PublishedPort <= r.Last && (r.Protocol == "" || r.Protocol == protocolOf(p))
}

// parsePortRange parses PORT[-PORT][/PROTOCOL].
func parsePortRange(text string) (r PortRange, ok bool) {
	numbers, protocol, hasProtocol := strings.Cut(strings.ToLower(text), "/")
	if hasProtocol && !slices.Contains([]string{"tcp", "udp", "sctp"}, protocol) {
		return r, false
	}

	from, to, isRange := strings.Cut(numbers, "-")
	if !isRange {
		to = from
	}

	first, errFirst := strconv.ParseUint(from, 10, 16)
	last, errLast := strconv.ParseUint(to, 10, 16)
	if errFirst != nil || errLast != nil || first == 0 || first > last {
		return r, false
	}

	return PortRange{uint32(first), uint32(last), protocol}, true
}

// PortPublishing holds the routing options of each of a service's ports.
type PortPublishing struct {
	common     *Publishing
	exceptions []portException // sorted by label; their ports do not overlap
}

// portException is the parsed label for the addresses of some ports.
type portException struct {
	label      string
	ports      PortRange
	publishing *Publishing
}

// PortPublishingOf parses the routing labels of a service or task, including those for single ports.
func PortPublishingOf(labels map[string]string) (PortPublishing, error) {
	common, err := PublishingOf(labels)
	p := PortPublishing{common: common}
	if err != nil {
		return p, err
	}

	var keys []string
	for key := range labels {
		if strings.HasPrefix(key, LabelPublishAddress+".") {
			keys = append(keys, key)
		}
	}
	if len(keys) > maxPortLabels {
		return p, invalidArgument("%d labels %s.PORT are more than the limit of %d: use ranges, or split the service",
			len(keys), LabelPublishAddress, maxPortLabels)
	}

	slices.Sort(keys)
	for _, key := range keys {
		if err := p.addException(key, labels[key]); err != nil {
			return p, err
		}
	}

	return p, nil
}

func (p *PortPublishing) addException(label, value string) error {
	ports, ok := parsePortRange(strings.TrimPrefix(label, LabelPublishAddress+"."))
	if !ok {
		return invalidArgument("invalid label %q: it must end in published ports, such as .8080, .53/udp or .8000-8010",
			label)
	}

	for _, e := range p.exceptions {
		if e.ports.overlaps(ports) {
			return invalidArgument("labels %s and %s name the same port: remove one", e.label, label)
		}
	}

	at, err := parsePublishAddresses(label, value)
	if err != nil {
		return err
	}

	p.exceptions = append(p.exceptions, portException{label, ports, p.common.withAddresses(at)})
	return nil
}

// withAddresses returns a copy of p, which may be nil, with other addresses.
func (p *Publishing) withAddresses(at []netip.Prefix) *Publishing {
	var out Publishing
	if p != nil {
		out = *p
	}

	out.At = at
	return &out
}

// For returns the options of a port, and the label that sets its addresses.
func (p PortPublishing) For(port swarm.PortConfig) (options *Publishing, addressLabel string) {
	for _, e := range p.exceptions {
		if e.ports.contains(port) {
			return e.publishing, e.label
		}
	}
	return p.common, LabelPublishAddress
}

// PortLabels returns the labels for single ports, divided by whether they name any of the given ports.
func (p PortPublishing) PortLabels(ports []swarm.PortConfig) (used, unused []string) {
	for _, e := range p.exceptions {
		if slices.ContainsFunc(ports, e.ports.contains) {
			used = append(used, e.label)
		} else {
			unused = append(unused, e.label)
		}
	}
	return used, unused
}
