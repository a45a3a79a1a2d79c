package rfc2136

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/edge/dnszone"
	"shoal.dev/shoal/internal/edge/dnszone/zonetest"
	"shoal.dev/shoal/lab/nameserver"
)

func open(t *testing.T, zone, server, key string) dnszone.Provider {
	t.Helper()
	p, err := New(zone, server, []byte(key))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func addAddress(t *testing.T, p dnszone.Provider, name string, ttl uint32) error {
	keys := []dnszone.Key{{Name: name, Type: dnszone.A}, {Name: name, Type: dnszone.AAAA}}
	return dnszone.Edit(t.Context(), p, keys, func(sets []dnszone.Set) []dnszone.Change {
		change, _ := sets[0].Replace(append(sets[0].Values, "192.0.2.1"), ttl)
		return []dnszone.Change{change}
	})
}

func TestBind(t *testing.T) {
	p := open(t, zonetest.Zone, nameserver.StartOnLoopback(t, zonetest.Zone).String(), nameserver.Key)
	zonetest.Run(t, p)

	// A new name does not inherit a wildcard's address, and its TTL can change alone.
	zonetest.Write(t, p, dnszone.Key{Name: "*.example.test", Type: dnszone.A}, "192.0.2.99")
	for _, ttl := range []uint32{3600, 5} {
		err := addAddress(t, p, "new.example.test", ttl)
		got := zonetest.Read(t, p, dnszone.Key{Name: "new.example.test", Type: dnszone.A})
		if err != nil || got.TTL != ttl || !slices.Equal(got.Values, []string{"192.0.2.1"}) {
			t.Errorf("%+v, %v", got, err)
		}
	}
}

func TestMistakesAreExplained(t *testing.T) {
	server := nameserver.StartOnLoopback(t, zonetest.Zone).String()
	for want, tt := range map[string]struct{ zone, key, host string }{
		`rejects key "shoal." (BADSIG)`: {key: "hmac-sha256:shoal:YQ=="},
		`rejects key "other." (BADKEY)`: {key: "hmac-sha256:other:YQ=="},
		"does not serve other.test":     {zone: "other.test"},
		"to another zone":               {host: "www.sub"},
		"update-policy":                 {host: "locked"},
		"remove the name's CNAME":       {host: "alias"},
	} {
		zone := cmp.Or(tt.zone, zonetest.Zone)
		p := open(t, zone, server, cmp.Or(tt.key, nameserver.Key))
		err := addAddress(t, p, cmp.Or(tt.host, "www")+"."+zone, 60)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}

	// Reading must fail, since that is all that `dns add` tries.
	_, err := open(t, "www.example.test", server, nameserver.Key).Read(t.Context(), nil)
	if err == nil || !strings.Contains(err.Error(), "has no zone www.example.test") {
		t.Errorf("a name inside the zone: %v", err)
	}
}

func TestParseKey(t *testing.T) {
	const statement = `key "k" { algorithm hmac-sha512; secret "//8="; };`
	for _, text := range []string{
		statement,
		"\uFEFF# note\r\nKey K. {\r\n\tsecret \"//8=\"; // note\r\n" +
			"/* a\r\nnote */ algorithm \"HMAC-SHA512\";\r\n};\r\n",
		"hmac-sha512:k://8=\n",
	} {
		if key, err := parseKey(text); err != nil || key != (tsigKey{"k.", "hmac-sha512.", "//8="}) {
			t.Errorf("%q: %v, %v", text, key, err)
		}
	}

	for _, text := range []string{
		"", "//8=", statement + statement, "hmac-md5:k://8=", "hmac-sha1:://8=", "hmac-sha1:k:",
	} {
		if _, err := parseKey(text); err == nil || strings.Contains(err.Error(), "//8=") {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func FuzzParseKey(f *testing.F) {
	f.Add(nameserver.Key)
	f.Add("hmac-sha1:k:YQ==")
	f.Fuzz(func(t *testing.T, text string) {
		if key, err := parseKey(text); err == nil && !strings.Contains(text, key.secret) {
			t.Errorf("the secret %q is not in the text", key.secret)
		}
	})
}
