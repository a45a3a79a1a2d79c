package manager

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestPortsOfEqualSettingsAreOneRow(t *testing.T) {
	udp := func(port uint32) cluster.HostPort { return cluster.HostPort{Protocol: "udp", Port: port} }
	table := &portTable{
		names: map[string]string{"a": "node1", "b": "node2"},
		nodes: map[portUse][]string{
			{port: udp(10), owner: "sip", from: "private"}: nil,
			{port: udp(11), owner: "sip", from: "private"}: nil,
			{port: udp(12), owner: "sip"}:                  nil,
			{port: udp(53), owner: "dns", from: "none"}:    {"b", "b"},
		},
		dropped: map[cluster.HostPort]map[string]uint64{
			udp(10): {"a": 1, "b": 2}, udp(11): {"a": 4}, udp(53): {"a": 8, "b": 16},
		},
	}

	var got []string
	for _, p := range table.list().Ports {
		got = append(got, fmt.Sprint(p.Port, " ", p.Nodes, " ", p.From, *cmp.Or(p.Dropped, new(uint64))))
	}
	if want := []string{"10-11/udp all [private] 7", "12/udp all [any] 0", "53/udp node2 [none] 16"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
