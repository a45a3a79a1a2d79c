package labels

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// split reads one label per line. A leading dot stands for traefik.http.
func split(text string) map[string]string {
	all := map[string]string{}
	for line := range strings.SplitSeq(strings.ReplaceAll("\n"+text, "\n.", "\n"+httpPrefix), "\n") {
		if key, value, ok := strings.Cut(line, "="); ok {
			all[key] = value
		}
	}
	return all
}

const rule = ".routers.r.rule=Host(`a.test`)\n"

func TestRouters(t *testing.T) {
	for _, tt := range []struct{ labels, want string }{
		{rule, "[a.test] [] http"},
		{rule + ".routers.R.TLS=TRUE\r", "[a.test] [] https"},
		{rule + ".routers.r.tls=false", "[a.test] [] http"},
		{rule + ".routers.r.entrypoints=web, websecure", "[a.test] [] http https"},
		{rule + ".routers.r.entrypoints=http,https\n.routers.r.tls.certresolver=le", "[a.test] [] https"},
		{rule + ".routers.r.tls.domains[1].sans=b.test", "[a.test b.test] [] https"},
		{rule + ".services.s.loadbalancer.server.port=81", "[a.test] [] http :81"},
		{rule + "traefik.enable=false\ntraefik.port=1", ""},
		{rule + "shoal.edge=false\nshoal.http=a.test", ""},
		{"shoal.http=A.test/Api/=81, http://b.test/", "[a.test] [/Api] https :81; [b.test] [] http :0"},
		{"shoal.http=https://bücher.test", "[xn--bcher-kva.test] [] https :0"},
	} {
		d, err := Parse(split(tt.labels))
		if err != nil {
			t.Fatalf("%s: %v", tt.labels, err)
		}

		var got []string
		for _, r := range d.Routers {
			text := fmt.Sprint(r.Hosts, r.Paths)
			if r.HTTP {
				text += " http"
			}
			if r.HTTPS {
				text += " https"
			}
			if s := d.Services[r.Service]; s != nil {
				text += fmt.Sprint(" :", s.LoadBalancer.Server.Port)
			}
			got = append(got, text)
		}

		slices.Sort(got)
		if strings.Join(got, "; ") != tt.want {
			t.Errorf("%s: %q, want %s", tt.labels, got, tt.want)
		}
	}
}

func TestRefusals(t *testing.T) {
	for _, tt := range []struct{ labels, want string }{
		{".middlewares.m.plugin.oidc.key=1",
			`label "traefik.http.middlewares.m.plugin.oidc.key": the edge does not support "plugin"`},
		{".middlewares.m.basicauth.usersfile=/u", `"usersfile" here, only users`},
		{".middlewares.m.basicauth.users=ann:hunter2", "user 1 is not NAME:HASH"},
		{".middlewares.m.basicauth=true", "needs users"},
		{".middlewares.m.ipwhitelist.sourcerange=", "needs a sourcerange"},
		{".middlewares.m.ipwhitelist.sourcerange=10.0.0/8", "not an address"},
		{".middlewares.m.forwardauth.service=x", `not support "service"`},
		{".middlewares.m.forwardauth.address=auth:9091", "not a URL"},
		{".middlewares.m.forwardauth.address=http://auth:99999", "not a port"},
		{".middlewares.m.headers.customrequestheaders.A=b\rC: d", "HTTP does not allow"},
		{".middlewares.m.compress=true\n.middlewares.m.addprefix.prefix=/a", "one kind"},
		{".middlewares.m.ratelimit.period=0", "not a duration"},
		{".middlewares.m.redirectregex.regex=(", "missing closing"},
		{".routers.r=true", "incomplete"},
		{".routers.r.tls=true", "needs a rule"},
		{rule + ".routers.r.tls.options=x", `"options"`},
		{rule + ".routers.r.tls.domains[0].sans=*.*.a.test", "not a wildcard"},
		{rule + ".routers.r.tls.domains[999999999].main=a.test", "invalid index"},
		{rule + ".routers.r.middlewares=auth@consul", "only in Traefik"},
		{rule + ".routers.r.service=app@file", "only in Traefik"},
		{".middlewares.m.retry=true", "needs attempts"},
		{".middlewares.m.buffering.maxrequestbodybytes=-1", "not be negative"},
		{".middlewares.m.ipallowlist.sourcerange=::1\n.middlewares.m.ipallowlist.ipstrategy.depth=-1", "depth"},
		{".middlewares.m.replacepathregex.replacement=/", "needs a regex"},
		{".services.s.loadbalancer.healthcheck.interval=1s", "such as /health"},
		{".services.s.loadbalancer.healthcheck.path=//other.test/", "such as /health"},
		{".services.s.loadbalancer.serverstransport=mtls@file", `"serverstransport"`},
		{"traefik.tls.options.default.clientauth.cafiles=/ca", "Traefik 2 and 3"},
		{"traefik.https.routers.r.middlewares=auth", "Traefik 2 and 3"},
		{rule + "shoal.http.raw-path=yes", "true or false"},
		{rule + ".routers.r.service=api@internal", "only in Traefik"},
		{rule + ".services.a.loadbalancer.server.port=1\n.services.b.loadbalancer.server.port=2",
			"must name its service"},
		{"traefik.tcp.routers.r.rule=x", "publish the port"},
		{"traefik.web.frontend.auth.basic=x", "Traefik 2 and 3"},
		{"traefik.enable=no", "true or false"},
		{"shoal.edge=off", "true or false"},
		{"shoal.http=", "not a host name"},
		{"shoal.http=8080", "host name is missing"},
		{"shoal.http=a.test:8080", "HOST[/PATH][=PORT]"},
		{"shoal.http=a.test=0", "not a port"},
		{"shoal.http=a.test/api/*", "plain prefix"},
		{"shoal.http=*a.test", "not a wildcard"},
	} {
		_, err := Parse(split(tt.labels))
		if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v, want %q", tt.labels, err, tt.want)
		}
	}
}

func TestAnUnsupportedRuleKeepsItsRequests(t *testing.T) {
	for text, want := range map[string]string{
		"Host(`a.test`)&&Path(`/a`)&&!Cookie(`b`, `)`)": "Host(`a.test`)&&Path(`/a`)&&PathPrefix(`/`)",
		"(Host(`a`)||Host(`b`))&&Path(`/{id}`)":         "(Host(`a`)||Host(`b`))&&PathPrefix(`/`)",
		"PathPrefix(`/`)":                               "PathPrefix(`/`)",
		"Host(`a.test`)||Cookie(`b`)":                   "",
		"Host(`a.test`":                                 "",
	} {
		r := ParseRules(split(".routers.r.rule=" + text)).Routers["r"]
		if (r == nil) != (want == "") || r != nil && (r.Rule != want || r.Priority != len(text)) {
			t.Errorf("%s: %+v, want %q", text, r, want)
		}
	}
}

func TestAnUnknownMatcherNeverNarrowsARule(t *testing.T) {
	for text, want := range map[string]bool{
		"!(Cookie(`b`))":                      true,
		"!(Cookie(`b`) || Path(`/open`))":     true,
		"! ( !Cookie(`(`) && Path(`/x`) )":    true,
		"!(!(Cookie(`b`)))":                   true,
		"!!(Cookie(`b`))":                     true,
		"!(Path(`/open`)) && Cookie(`b`)":     true,
		"!((Path(`/open`)) || (Cookie(`b`)))": true,
		"!(Cookie(`b`) || PathPrefix(`/x`))":  false,
	} {
		wide, _ := widenRule("Host(`a.test`) && " + text)
		rule, err := httproute.ParseRule(wide)
		if err != nil || rule.Match(&httproute.Request{Host: "a.test", Path: "/x"}) != want {
			t.Errorf("%s became %s (%v), want a match of /x to be %t", text, wide, err, want)
		}
	}
}

func TestLimitsOfAService(t *testing.T) {
	routers, hosts := "", rule+".routers.r.tls.domains[0].sans="
	for i := range maxHosts {
		routers += fmt.Sprintf(".routers.r%d.rule=Path(`/`)\n", i)
		hosts += fmt.Sprintf("h%d.test,", i)
	}

	for want, text := range map[string]string{"1000 routers": routers, "1001 hosts": hosts} {
		if _, err := Parse(split(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
		if d := ParseRules(split(text)); len(d.Routers) > maxRouters || d.countHosts() > maxHosts {
			t.Errorf("%s pass in a rollback", want)
		}
	}
}

func FuzzParse(f *testing.F) {
	forms, err := os.ReadFile("testdata/forms.labels")
	if err != nil {
		f.Fatal(err)
	}
	if _, err := Parse(split(string(forms))); err != nil {
		f.Fatal(err)
	}

	f.Add("shoal.http=a.test/b=81")
	for _, text := range extendedLabels {
		f.Add(rule + text)
	}
	for line := range strings.Lines(string(forms)) {
		f.Add(rule + line)
	}

	f.Fuzz(func(t *testing.T, text string) {
		d, err := Parse(split(text))
		if err != nil {
			d = ParseRules(split(text))
		}

		for _, r := range d.Routers {
			if _, err := httproute.ParseRule(r.Rule); err != nil || !r.HTTP && !r.HTTPS {
				t.Errorf("accepted a router that cannot serve: %+v, %v", r, err)
			}
		}
	})
}

var extendedLabels = []string{
	"shoal.http.raw-path=true",
	"traefik.my-own=1",
	".routers.q.rule=Query(`a`)",
	".routers.r.entrypoints=public",
	".routers.r.middlewares=Auth@File",
	".routers.r.observability.metrics=false",
	".middlewares.m.chain.middlewares=auth@file",
	".middlewares.m.buffering.maxRequestBodyBytes=1",
	".middlewares.m.retry.attempts=2\n.middlewares.m.retry.initialInterval=100ms",
	".middlewares.m.replacepathregex.regex=^/a",
	".middlewares.m.ratelimit.sourcecriterion.ipstrategy.excludedips=10.0.0.0/8",
	".middlewares.m.forwardauth.address=http://a\n.middlewares.m.forwardauth.addAuthCookiesToResponse=s",
	".services.s.loadbalancer.healthcheck.path=/health",
	".services.s.loadbalancer.responseforwarding.flushinterval=-1",
}

func TestLabelsWithoutEffectAreListed(t *testing.T) {
	want := []string{"traefik.backend", "traefik.http.routers.other.ruleSyntax", "traefik.my/own"}
	d, err := Parse(split(rule + "traefik.docker.network=n\n" + strings.Join(want, "=v2\n") + "=1"))
	if err != nil || !slices.Equal(d.Ignored, want) || len(d.Routers) != 1 {
		t.Errorf("%+v, %v, want %q ignored", d, err, want)
	}
}

func TestTheSwarmsOwnEntryPoints(t *testing.T) {
	names := EntryPoints{HTTP: []string{"plain"}, HTTPS: []string{"Public"}}
	for text, want := range map[string]string{
		"plain":                      "true false <nil>",
		"public":                     "false true <nil>",
		"web,public":                 "true true <nil>",
		"public,internal":            `no entry point "internal"`,
		"plain\n.routers.r.tls=true": "tls needs",
	} {
		d, err := Parse(split(rule + ".routers.r.entrypoints=" + text))
		if err != nil {
			t.Fatal(err)
		}

		err = d.UseEntryPoints(names)
		if got := fmt.Sprint(d.Routers["r"].HTTP, d.Routers["r"].HTTPS, err); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}

	for _, name := range []string{"https", "a:80", ""} {
		if (EntryPoints{HTTP: []string{name}}).Validate() == nil {
			t.Errorf("%q passes as a name of port 80", name)
		}
	}
}
