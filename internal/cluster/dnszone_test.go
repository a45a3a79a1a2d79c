package cluster

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestNormalizeDNSZone(t *testing.T) {
	for fields, want := range map[string]string{
		`"Name": "Example.ORG.", "Provider": "RFC2136"`: "{example.org rfc2136 ns.test:53 key default [] 1m0s false} <nil>",

		`"Server": "2001:db8::53"`:                  "[2001:db8::53]:53",
		`"Addresses": ["10.0.0.1 LB.test.", ""]`:    "[10.0.0.1 lb.test] 1m0s false} <nil>",
		`"Name": "*.example.org"`:                   "invalid zone",
		`"Name": ""`:                                "invalid zone",
		`"Server": "ns.test:0"`:                     "invalid server",
		`"Server": ":53"`:                           "invalid server",
		`"Server": "https://ns.test"`:               "invalid server",
		`"Secret": ""`:                              "needs --server",
		`"Site": "new york"`:                        "invalid site",
		`"TTL": 4500000000`:                         "invalid TTL",
		`"Addresses": ["192.0.2.300"]`:              "invalid address",
		`"Addresses": ["0.0.0.0"]`:                  "invalid address",
		`"Provider": "route53"`:                     "takes no secret",
		`"Provider": "gandi"`:                       "invalid provider",
		`"Provider": "webhook", "Server": "a:8888"`: "with a URL",

		`"Provider": "cloudflare", "Server": ""`:                     "<nil>",
		`"Provider": "cloudflare"`:                                   "or the URL of its API",
		`"Provider": "cloudflare", "Secret": ""`:                     "holds an API token",
		`"Provider": "cloudflare", "Server": "", "TTL": 30000000000`: "at least 1m0s",
	} {
		spec := DNSZoneSpec{Name: "a.test", Provider: ProviderRFC2136, Server: "ns.test"}
		if err := json.Unmarshal([]byte(`{"Secret": "key", `+fields+"}"), &spec); err != nil {
			t.Fatal(err)
		}

		err := spec.Normalize()
		if got := fmt.Sprint(spec, err); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", fields, got, want)
		}
	}
}

func TestParseDNSNames(t *testing.T) {
	names, err := parseDNSNames("WWW.a.test., *.a.test\r\nbücher.test,www.a.test,")
	if err != nil || !slices.Equal(names, []string{"*.a.test", "www.a.test", "xn--bcher-kva.test"}) {
		t.Errorf("%q, %v", names, err)
	}

	for _, bad := range []string{
		"www", "https://a.test", "a.test:80", "192.0.2.1", "*.test", "a.*.test", "a..test",
		strings.Repeat("a.test,", maxNamesPerService+1),
	} {
		if names, err := parseDNSNames(bad); err == nil {
			t.Errorf("%q is read as %q", bad, names)
		}
	}
}

func FuzzParseDNSNames(f *testing.F) {
	f.Add("www.a.test., *.bücher.test")
	f.Fuzz(func(t *testing.T, list string) {
		names, _ := parseDNSNames(list)
		if strings.ContainsAny(strings.Join(names, ""), " \"\\,;\n") {
			t.Errorf("%q would need escapes in a zone", names)
		}
	})
}
