package cluster

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/reach"
)

// Service labels that control how connections are routed. They apply to all of the service's ports.
const (
	// LabelPublishAddress restricts published ports to a comma-separated list of node addresses and subnets. Single
	// ports can have their own; see [PortLabel].
	LabelPublishAddress = "shoal.publish.address"
	// LabelPublishFrom lists who may reach published ports, as [reach.Sources]. Single ports can have their own.
	LabelPublishFrom = "shoal.publish.from"
	// LabelPublishMasquerade, if true, makes tasks see the address of the node that received a connection instead of
	// the client's. It is for tasks whose replies would not find their way back otherwise.
	labelPublishMasquerade = "shoal.publish.masquerade"
	// LabelSticky, if true, sends new connections from one client address to the same task, both through published
	// ports and through VIPs.
	labelSticky = "shoal.sticky"
	// LabelBalancer, if true or false, puts all or none of the ports on the swarm's outer load balancer.
	LabelBalancer = "shoal.balancer"
)

// Publishing holds a service's parsed routing labels. A service without them has a nil *Publishing.
type Publishing struct {
	// At holds the node addresses to publish on, sorted and without overlaps. Empty means all.
	At         []netip.Prefix `json:",omitempty"`
	Masquerade bool           `json:",omitempty"`
	Sticky     bool           `json:",omitempty"`
	// From lists who may connect.
	From reach.Sources `json:",omitempty"`
}

// Equal reports whether p and q are equal. Either may be nil.
func (p *Publishing) Equal(q *Publishing) bool {
	if p == nil || q == nil {
		return p == q
	}
	return p.BalancesLike(q) && p.From == q.From
}

// BalancesLike reports whether p and q differ at most in who may connect. Either may be nil.
func (p *Publishing) BalancesLike(q *Publishing) bool {
	p, q = cmp.Or(p, &Publishing{}), cmp.Or(q, &Publishing{})
	return slices.Equal(p.At, q.At) && p.Masquerade == q.Masquerade && p.Sticky == q.Sticky
}

// String formats p as labels.
func (p *Publishing) String() string {
	if p == nil {
		return "no labels"
	}
	return fmt.Sprintf("%s=%v %s=%v %s=%v %s=%v", LabelPublishFrom, p.From,
		LabelPublishAddress, p.At, labelPublishMasquerade, p.Masquerade, labelSticky, p.Sticky)
}

// IsRestricted reports whether ports are published on some addresses only.
func (p *Publishing) IsRestricted() bool { return p != nil && len(p.At) > 0 }

// ListensOn reports whether ports are published on the node address a.
func (p *Publishing) ListensOn(a netip.Addr) bool {
	return !p.IsRestricted() || slices.ContainsFunc(p.At, func(at netip.Prefix) bool { return at.Contains(a) })
}

// PublishingOf parses the routing labels for a whole service. It returns nil, nil if all have their defaults.
func PublishingOf(labels map[string]string) (*Publishing, error) {
	p := &Publishing{}
	var err error
	if v, ok := labels[LabelPublishAddress]; ok {
		p.At, err = parsePublishAddresses(LabelPublishAddress, v)
		if err != nil {
			return nil, err
		}
	}

	if v, ok := labels[LabelPublishFrom]; ok {
		p.From, err = parseSources(LabelPublishFrom, v)
		if err != nil {
			return nil, err
		}
	}

	for label, dst := range map[string]*bool{labelPublishMasquerade: &p.Masquerade, labelSticky: &p.Sticky} {
		if v, ok := labels[label]; ok {
			*dst, err = strconv.ParseBool(v)
			if err != nil {
				return nil, invalidArgument("invalid value %q of label %s: must be true or false", v, label)
			}
		}
	}

	if p.Equal(&Publishing{}) {
		return nil, nil
	}

	return p, nil
}

func parsePublishAddresses(label, list string) ([]netip.Prefix, error) {
	var all []netip.Prefix
	for s := range strings.SplitSeq(list, ",") {
		s = strings.TrimSpace(s)
		p, err := netip.ParsePrefix(s)
		if err != nil {
			a, err := netip.ParseAddr(s)
			if err != nil || a.Zone() != "" || a.IsUnspecified() {
				return nil, invalidArgument(
					"invalid value %q of label %s: %q is not a node address or subnet (such as 192.0.2.7, 10.0.0.0/8)",
					list, label, s)
			}

			p = netip.PrefixFrom(a, a.BitLen())
		}

		all = append(all, p.Masked())
	}

	slices.SortFunc(all, func(a, b netip.Prefix) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
	})

	var out []netip.Prefix
	for _, p := range all { // a subnet sorts before the prefixes it contains
		if n := len(out); n == 0 || !out[n-1].Overlaps(p) {
			out = append(out, p)
		}
	}

	return out, nil
}

func validatePublishing(s *swarm.ServiceSpec) error {
	publishing, err := PortPublishingOf(s.Labels)
	if err != nil {
		return err
	}
	return validatePortLists(s, publishing)
}
