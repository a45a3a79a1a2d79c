package reach

import (
	"strings"
	"testing"
)

func TestParseSources(t *testing.T) {
	for list, want := range map[string]Sources{
		"ANY":                                    Anyone,
		"none":                                   Nobody,
		"203.0.113.7/32, 100.64.0.0/10":          "100.64.0.0/10,203.0.113.7",
		"\ufeffPrivate;\r\n2001:DB8::1 private,": "2001:db8::1,private",
	} {
		if got, err := ParseSources(list); got != want || err != nil {
			t.Errorf("%q: got %q, %v, want %q", list, got, err, want)
		}
	}

	if got := Sources("192.0.2.1,cloudflare,tomorrow").Subnets(); len(got) != len(CloudflareSubnets())+1 {
		t.Errorf("got the subnets %v, want one address and Cloudflare's", got)
	}
}

func TestWrongListsAdmitNothing(t *testing.T) {
	for list, want := range map[string]string{
		" , ":                            "empty",
		"any, 10.0.0.1":                  `"any" cannot stand`,
		"db.example.org":                 `"db.example.org" is not`,
		"10.0.0.256":                     `"10.0.0.256" is not`,
		"fe80::1%eth0":                   "is not",
		"203.0.113.7/3":                  "192.0.0.0/3 for the subnet",
		"0.0.0.0":                        "0.0.0.0/0",
		"::ffff:10.0.0.1":                "write 10.0.0.1",
		"10.0.0.1:0":                     `"10.0.0.1:0"`,
		strings.Repeat("10.0.0.1,", 257): "limit of 256",
	} {
		if got, err := ParseSources(list); got != Nobody || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("sources %.40q: got %q, %v, want none and %q", list, got, err, want)
		}
		if got, err := ParseEgress(list); !got.IsNone() || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("egress %.40q: got %q, %v, want none and %q", list, got, err, want)
		}
	}
}

func TestCovers(t *testing.T) {
	for _, tt := range []struct {
		outer, inner string
		want         bool
	}{
		{"any", "public", true},
		{"public", "any", false},
		{"public", "none", true},
		{"none", "public", false},
		{"public", "203.0.113.7", false},
		{"10.0.0.0/8", "10.1.0.0/16:53/udp", true},
		{"10.0.0.0/16", "10.0.0.0/8", false},
		{"10.0.0.0/8:1-65535", "10.0.0.1", false},
		{"[fd00::/8]:80-90", "[fd00::1]:85/tcp", true},
		{"10.0.0.1:80/tcp", "10.0.0.1:80", false},
	} {
		outer, errOuter := ParseEgress(tt.outer)
		inner, errInner := ParseEgress(tt.inner)
		if got := outer.Covers(inner); got != tt.want || errOuter != nil || errInner != nil {
			t.Errorf("%s covers %s: got %v, %v, %v, want %v", tt.outer, tt.inner, got, errOuter, errInner, tt.want)
		}
	}
}

func FuzzLists(f *testing.F) {
	f.Add("public, 10.0.0.0/8:5432/tcp [fd00::/8]:1-9 [::1]")
	f.Add("private;cloudflare 192.0.2.1")
	f.Fuzz(func(t *testing.T, list string) {
		sources, _ := ParseSources(list)
		if again, err := ParseSources(sources.String()); again != sources || err != nil {
			t.Errorf("the sources %q read back as %q, %v", sources, again, err)
		}

		egress, _ := ParseEgress(list)
		again, err := ParseEgress(egress.String())
		if again.String() != egress.String() || !egress.Covers(again) || err != nil {
			t.Errorf("the egress %q read back as %q, %v", egress, again, err)
		}
	})
}
