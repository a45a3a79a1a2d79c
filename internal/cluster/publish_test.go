package cluster

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

func TestPublishingOf(t *testing.T) {
	at := func(list ...string) *Publishing {
		p := &Publishing{}
		for _, s := range list {
			p.At = append(p.At, netip.MustParsePrefix(s))
		}

		return p
	}
	for name, c := range map[string]struct {
		labels map[string]string
		want   *Publishing
		err    string
	}{
		"none":      {map[string]string{"x": "y"}, nil, ""},
		"all false": {map[string]string{labelSticky: "false", labelPublishMasquerade: "0"}, nil, ""},
		"both": {map[string]string{labelSticky: "true", labelPublishMasquerade: "1"},
			&Publishing{Sticky: true, Masquerade: true}, ""},
		"an address": {map[string]string{LabelPublishAddress: "192.0.2.7"}, at("192.0.2.7/32"), ""},
		"several, nested": {map[string]string{LabelPublishAddress: "192.0.2.7, 10.1.2.3/8,10.0.0.0/9,2001:db8::1"},
			at("10.0.0.0/8", "192.0.2.7/32", "2001:db8::1/128"),
			""},
		"no address": {map[string]string{LabelPublishAddress: "10.0.0.1,eth0"}, nil,
			`invalid value "10.0.0.1,eth0" of label shoal.publish.address: "eth0" is not a node address or subnet (such as 192.0.2.7, 10.0.0.0/8)`},
		"empty": {map[string]string{LabelPublishAddress: ""}, nil,
			`invalid value "" of label shoal.publish.address: "" is not a node address or subnet (such as 192.0.2.7, 10.0.0.0/8)`},
		"no boolean": {map[string]string{labelSticky: "client"}, nil,
			`invalid value "client" of label shoal.sticky: must be true or false`},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := PublishingOf(c.labels)
			if d := cmp.Diff(c.want, got, cmpopts.EquateComparable(netip.Prefix{})); d != "" {
				t.Error(d)
			}

			if gotErr := ""; err != nil || c.err != "" {
				if err != nil {
					gotErr = err.Error()
				}

				if gotErr != c.err {
					t.Errorf("%s\nwant %s", gotErr, c.err)
				}
			}
		})
	}

	p := at("10.0.0.0/8")
	if !p.ListensOn(netip.MustParseAddr("10.9.9.9")) || p.ListensOn(netip.MustParseAddr("11.0.0.1")) ||
		!(*Publishing)(nil).ListensOn(netip.MustParseAddr("11.0.0.1")) {
		t.Error("Answers")
	}
}
