package dnszone_test

import (
	"slices"
	"testing"

	"shoal.dev/shoal/internal/edge/dnszone"
	"shoal.dev/shoal/internal/edge/dnszone/zonetest"
)

func TestMemory(t *testing.T) { zonetest.Run(t, &zonetest.Memory{}) }

func TestEditStartsOverAfterAConflict(t *testing.T) {
	zone := &zonetest.Memory{}
	key := dnszone.Key{Name: "example.test", Type: dnszone.TXT}

	err := dnszone.Edit(t.Context(), zone, []dnszone.Key{key}, func(sets []dnszone.Set) []dnszone.Change {
		zonetest.Write(t, zone, key, "theirs")
		change, _ := sets[0].Replace(append(sets[0].Values, "ours"), 60)
		return []dnszone.Change{change}
	})

	if got := zonetest.Read(t, zone, key).Values; err != nil || !slices.Equal(got, []string{"ours", "theirs"}) {
		t.Errorf("%q, %v", got, err)
	}
}
