package httproute

import (
	"encoding/json"
	"net/netip"
	"reflect"
	"testing"

	"pgregory.net/rapid"
)

func drawConfig(t *rapid.T) *Config {
	name := rapid.SampledFrom([]string{"a", "b", "c", "d", "e"})
	addr := rapid.Map(rapid.ByteRange(1, 3), func(b byte) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, b}) })
	pair := rapid.Map(name, func(s string) KeyPair { return KeyPair{Key: s} })
	c := &Config{
		Backends:     rapid.MapOf(name, rapid.SliceOfN(addr, 1, 2)).Draw(t, "backends"),
		ExposedPorts: rapid.MapOf(addr, rapid.Uint16Range(1, 2)).Draw(t, "ports"),
		Services:     rapid.MapOf(name, rapid.Map(name, func(s string) Service { return Service{ID: s} })).Draw(t, "s"),
		Tasks:        rapid.MapOf(addr, rapid.Map(name, func(s string) Task { return Task{ID: s} })).Draw(t, "tasks"),
		Certificates: rapid.MapOf(name, pair).Draw(t, "certificates"),
		Challenges:   rapid.MapOf(name, rapid.Just(Challenge{Token: "t"})).Draw(t, "challenges"),
		Maintenance: rapid.MapOfN(name, rapid.Map(name, func(s string) Maintenance { return Maintenance{Page: s} }), 1, 3).
			Draw(t, "maintenance"),
		Visitors: rapid.MapOfN(name, rapid.Map(name, func(s string) Visitor { return Visitor{Visits: []string{s}} }), 1, 3).
			Draw(t, "visitors"),
		Token: name.Draw(t, "token"),
	}
	for _, name := range rapid.SliceOfDistinct(name, rapid.ID).Draw(t, "routes") {
		c.Routes = append(c.Routes, Route{Name: name, Blocked: rapid.IntRange(0, 4).Draw(t, "blocked") == 0})
	}
	return c
}

func TestAChangeLeadsFromOneConfigToTheOther(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		old, next := drawConfig(t), drawConfig(t)
		before, _ := json.Marshal(old)

		var received *Change
		sent, _ := json.Marshal(Diff(old, next))
		if err := json.Unmarshal(sent, &received); err != nil {
			t.Fatal(err)
		}

		got, err := received.Apply(old)
		if err != nil || !reflect.DeepEqual(got, next) || Diff(got, next) != nil {
			t.Fatalf("%s gives %+v, %v, want %+v", sent, got, err, next)
		}
		if after, _ := json.Marshal(old); string(after) != string(before) {
			t.Fatalf("the old configuration has become %s", after)
		}
	})
}

func FuzzChange(f *testing.F) {
	f.Add(`{"Routes":[{"From":1,"Count":1,"New":[{"Name":"c"}]}],"Backends":{"Gone":["a"]}}`)
	f.Add(`{"Routes":[{"From":9223372036854775807,"Count":1},{"Count":-1}]}`)
	f.Fuzz(func(_ *testing.T, text string) {
		var ch Change
		if json.Unmarshal([]byte(text), &ch) == nil {
			_, _ = ch.Apply(&Config{Routes: []Route{{Name: "a"}, {Name: "b"}}})
		}
	})
}
