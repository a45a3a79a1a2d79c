// Package zonetest checks that a provider keeps the contract of package dnszone, and has a zone in memory for the
// tests of its callers.
package zonetest

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/edge/dnszone"
)

// Zone is the name of the zone that [Run] writes to.
const Zone = "example.test"

const ttl = 60

// Run tests p, whose zone must have no records at or below www and apps.
func Run(t *testing.T, p dnszone.Provider) {
	for key, values := range map[dnszone.Key][]string{
		{Name: "www." + Zone, Type: dnszone.A}:          {"192.0.2.1", "192.0.2.2", "192.0.2.3"},
		{Name: "www." + Zone, Type: dnszone.AAAA}:       {"2001:db8::1", "2001:db8::2", "2001:db8::3"},
		{Name: "*.apps." + Zone, Type: dnszone.A}:       {"192.0.2.1", "192.0.2.2", "192.0.2.3"},
		{Name: "_shoal.www." + Zone, Type: dnszone.TXT}: {"A-_b", "site=a n=1 addrs=::1,::2", strings.Repeat("x", 255)},
	} {
		t.Run(key.Name+" "+string(key.Type), func(t *testing.T) {
			for _, step := range [][]string{values[:1], values, values[1:], nil} {
				Write(t, p, key, step...)
				if got := Read(t, p, key); !slices.Equal(got.Values, step) || step != nil && got.TTL != ttl {
					t.Fatalf("read %+v after writing %q", got, step)
				}
			}

			checkStaleChange(t, p, key, values)
		})
	}
}

// checkStaleChange checks that a change based on an old read does not lose another writer's value.
func checkStaleChange(t *testing.T, p dnszone.Provider, key dnszone.Key, values []string) {
	Write(t, p, key, values[0])
	stale, _ := Read(t, p, key).Replace(values[2:], ttl)
	Write(t, p, key, values[:2]...)

	want := values[1:]
	if err := p.Apply(t.Context(), []dnszone.Change{stale}); errors.Is(err, dnszone.ErrConflict) {
		want = values[:2]
	} else if err != nil {
		t.Fatal(err)
	}

	if got := Read(t, p, key).Values; !slices.Equal(got, want) {
		t.Errorf("after a stale change: %q, want %q", got, want)
	}

	Write(t, p, key)
}

// Read returns one set.
func Read(t *testing.T, p dnszone.Provider, key dnszone.Key) dnszone.Set {
	t.Helper()
	sets, err := p.Read(t.Context(), []dnszone.Key{key})
	if err != nil || len(sets) != 1 || sets[0].Key != key {
		t.Fatalf("reading %v: %+v, %v", key, sets, err)
	}

	return sets[0]
}

// Write replaces the values of one set.
func Write(t *testing.T, p dnszone.Provider, key dnszone.Key, values ...string) {
	t.Helper()
	change, _ := Read(t, p, key).Replace(values, ttl)
	if err := p.Apply(t.Context(), []dnszone.Change{change}); err != nil {
		t.Fatalf("writing %+v: %v", change, err)
	}
}
