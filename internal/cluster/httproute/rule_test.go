package httproute

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

var sampleRequest = &Request{
	Host:   "www.example.org",
	Path:   "/api/v1",
	Query:  "a=1&a=x+y&fl%61g&bad=%zz",
	Method: "GET",
	Header: map[string][]string{"X-Beta": {"1"}},
	Client: netip.MustParseAddr("192.0.2.7"),
}

var ruleMatches = map[string]bool{
	"Host(`WWW.Example.org.`)":                            true,
	` host ( "www.example.org" )`:                         true,
	"Host(`example.org`)":                                 false,
	"Host(`a.org`, `www.example.org`)":                    true,
	"Host(`www.example.org`) &&\r\n PathPrefix(`/api`)":   true,
	"Path(`/api`)":                                        false,
	"Path(`/api/v1`) || Host(`a.org`) && Method(`PUT`)":   true,
	"(Path(`/api/v1`) || Host(`a.org`)) && Method(`PUT`)": false,
	"!Host(`a.org`) && Method(`get`)":                     true,
	"HostRegexp(`{host:.+}`)":                             true,
	"HostRegexp(`{sub:w{3}}.example.org`)":                true,
	"HostRegexp(`{sub}.org`)":                             false,
	"HostRegexp(`^w{3}\\.example`)":                       true,
	"PathRegexp(`/v[2-9]$`)":                              false,
	"Headers(`x-beta`, `1`)":                              true,
	"Header(`x-beta`, `2`)":                               false,
	"ClientIP(`192.0.2.0/24`)":                            true,
	"HeaderRegexp(`x-beta`, `^[0-9]$`)":                   true,
	"HeadersRegexp(`x-other`, `.*`)":                      false,
	"Query(`a`, `x y`) && Query(`flag`)":                  true,
	"Query(`a`)":                                          false,
	"Query(`a=1`, `bad=`)":                                true,
	"Query(`a=1`, `b=`)":                                  false,
	"QueryRegexp(`bad`, `z+$`)":                           true,
	"ClientIP(`192.0.2.8`)":                               false,
}

func TestRulesMatch(t *testing.T) {
	for text, want := range ruleMatches {
		if rule, err := ParseRule(text); err != nil || rule.Match(sampleRequest) != want {
			t.Errorf("%s: want %v, error %v", text, want, err)
		}
	}
}

func TestInvalidRules(t *testing.T) {
	for text, want := range map[string]string{
		"":                          "expected a matcher",
		"Host:a.org":                "expected a matcher",
		"Host('a.org')":             "in backticks",
		"Host()":                    "in backticks",
		"Host(``)":                  "not a host name",
		"Host(`a.org:80`)":          "not a host name",
		"Host(`a.*.org`)":           "not a wildcard",
		"Host(`a.org`":              "expected ) at the end",
		"Host(`a.org`) & Path(`/`)": "expected && or ||",
		"Path(`api`)":               "must start with /",
		"Path(`/{id:[0-9]+}`)":      "use PathRegexp",
		"HostSNI(`a`)":              "matcher HostSNI",
		"Header(`a`)":               "a name and a value",
		"Query(`a={b}`)":            "use QueryRegexp",
		"HeaderRegexp(`a`, `(`)":    "missing closing",
		"HostRegexp(`(`)":           "missing closing",
		strings.Repeat("(", 1<<20):  "split the router",
	} {
		if _, err := ParseRule(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40s: %v, want %q", text, err, want)
		}
	}
}

func TestAWildcardMatchesOneLabel(t *testing.T) {
	rule, err := ParseRule("Host(`*.A.org`)")
	for host, want := range map[string]bool{"x.a.org": true, "a.org": false, "x.y.a.org": false, "x.ba.org": false} {
		if err != nil || rule.Match(&Request{Host: host}) != want {
			t.Errorf("%s: want %v (%v)", host, want, err)
		}
	}
}

func FuzzParseRule(f *testing.F) {
	for text := range ruleMatches {
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text string) {
		rule, err := ParseRule(text)
		covers := func(host string) bool {
			return host == sampleRequest.Host || host == WildcardFor(sampleRequest.Host)
		}
		if err == nil && rule.Match(sampleRequest) && rule.OnlyHosts && !slices.ContainsFunc(rule.Hosts, covers) {
			t.Errorf("the rule matches a host outside %q", rule.Hosts)
		}

		if host, path := sampleRequest.Host, sampleRequest.Path; err == nil {
			matches := rule.Match(sampleRequest)
			if (matches && !rule.Covers(host, path, true)) || (!matches && rule.Covers(host, path, false)) {
				t.Errorf("Match is %t, and Covers contradicts it", matches)
			}
		}
	})
}
