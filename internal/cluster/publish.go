package cluster

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// The labels of a service that say how connections to it are led. They hold for all its ports.
const (
	// LabelPublishAddress limits the published ports to some addresses of the nodes: a list of addresses and subnets with commas.
	LabelPublishAddress = "shoal.publish.address"
	// LabelPublishMasquerade has the tasks see the node that was asked instead of the client, true or false: for those whose
	// answers cannot come back otherwise.
	LabelPublishMasquerade = "shoal.publish.masquerade"
	// LabelSticky has new connections from one address go to the same task, true or false, through published ports and
	// virtual addresses.
	LabelSticky = "shoal.sticky"
)

// Publishing is how connections to a service are led.
type Publishing struct {
	// At are the nodes' addresses that answer, sorted and without overlaps; none is all.
	At         []netip.Prefix `json:",omitempty"`
	Masquerade bool           `json:",omitempty"`
	Sticky     bool           `json:",omitempty"`
}

// Equal says whether the two are the same; nil is what a service without labels has.
func (p *Publishing) Equal(q *Publishing) bool {
	if p == nil || q == nil {
		return p == q
	}
	return slices.Equal(p.At, q.At) && p.Masquerade == q.Masquerade && p.Sticky == q.Sticky
}

// String is the labels that say the same.
func (p *Publishing) String() string {
	if p == nil {
		return "no labels"
	}
	return fmt.Sprintf("%s=%v %s=%v %s=%v", LabelPublishAddress, p.At, LabelPublishMasquerade, p.Masquerade, LabelSticky, p.Sticky)
}

// Answers says whether a node answers at an address of its own.
func (p *Publishing) Answers(a netip.Addr) bool {
	return p == nil || len(p.At) == 0 || slices.ContainsFunc(p.At, func(at netip.Prefix) bool { return at.Contains(a) })
}

// PublishingOf reads the labels of a service or of a task of it; nil without an error: there are none.
func PublishingOf(labels map[string]string) (*Publishing, error) {
	p := &Publishing{}
	var err error
	if v, ok := labels[LabelPublishAddress]; ok {
		if p.At, err = addressesOf(v); err != nil {
			return nil, err
		}
	}

	for label, to := range map[string]*bool{LabelPublishMasquerade: &p.Masquerade, LabelSticky: &p.Sticky} {
		if v, ok := labels[label]; ok {
			if *to, err = strconv.ParseBool(v); err != nil {
				return nil, invalid("invalid value %q of label %s: must be true or false", v, label)
			}
		}
	}

	if p.Equal(&Publishing{}) {
		return nil, nil
	}

	return p, nil
}

func addressesOf(list string) ([]netip.Prefix, error) {
	var all []netip.Prefix
	for s := range strings.SplitSeq(list, ",") {
		s = strings.TrimSpace(s)
		p, err := netip.ParsePrefix(s)
		if err != nil {
			a, err := netip.ParseAddr(s)
			if err != nil || a.Zone() != "" || a.IsUnspecified() {
				return nil, invalid("invalid value %q of label %s: %q is no address and no subnet of the nodes (192.0.2.7, 10.0.0.0/8)", list, LabelPublishAddress, s)
			}

			p = netip.PrefixFrom(a, a.BitLen())
		}

		all = append(all, p.Masked())
	}

	slices.SortFunc(all, func(a, b netip.Prefix) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
	})
	var out []netip.Prefix
	for _, p := range all { // a subnet comes before what is in it
		if n := len(out); n == 0 || !out[n-1].Overlaps(p) {
			out = append(out, p)
		}
	}

	return out, nil
}

func validatePublishing(s *swarm.ServiceSpec) error {
	_, err := PublishingOf(s.Labels)
	return err
}
