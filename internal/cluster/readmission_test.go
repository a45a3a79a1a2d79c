package cluster

import (
	"net/netip"
	"testing"
	"time"
)

func TestReadmissionIsBoundToATimeAndAnAddress(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	soon := now.Add(time.Minute)
	own, other := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::2")
	for _, tt := range []struct {
		label string
		from  netip.Addr
		want  bool
	}{
		{"", own, false},
		{"true", own, false},
		{Readmission{Until: soon}.String(), own, true},
		{Readmission{Until: soon}.String(), other, false},
		{Readmission{Until: soon}.String(), netip.Addr{}, false},
		{Readmission{Until: soon}.String() + ",", own, false},
		{Readmission{Until: now}.String(), own, false},
		{Readmission{Until: soon, From: other}.String(), other, true},
		{Readmission{Until: soon, From: other}.String(), own, false},
	} {
		var n Node
		n.Status.Addr = own.String()
		n.Spec.Labels = map[string]string{LabelReadmit: tt.label}
		if got := n.IsReadmitted(tt.from, now); got != tt.want {
			t.Errorf("label %q, from %s: got %v, want %v", tt.label, tt.from, got, tt.want)
		}
	}
}

func FuzzReadmission(f *testing.F) {
	f.Add("2030-01-01T00:00:00Z,192.0.2.1")
	f.Fuzz(func(t *testing.T, value string) {
		var n Node
		n.Spec.Labels = map[string]string{LabelReadmit: value}
		if n.IsReadmitted(netip.Addr{}, time.Time{}) {
			t.Errorf("label %q readmits a caller without an address", value)
		}
	})
}
