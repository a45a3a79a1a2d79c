package compose

import (
	"fmt"
	"io"
	"strings"
	"testing"
)

func TestRestrictionsWithoutEffectAreRefused(t *testing.T) {
	const (
		site    = "    deploy: {labels: {shoal.http: a.test, %s}}\n"
		login   = "traefik.http.middlewares.m.ipallowlist.sourcerange: 10.0.0.0/8"
		network = "    networks: [n]\nnetworks:\n  n: {%s}\n"
		port    = "    ports: ['81:80']\n"
		second  = "    networks: [n]\n  db:\n    image: x\n"
	)
	bridge := func(keys, option string) string {
		return fmt.Sprintf(network, keys+"driver_opts: {com.docker.network.bridge."+option+"}")
	}
	withLabel := func(port, label string) string {
		return fmt.Sprintf("    ports: ['%s']\n    deploy: {labels: {%s}}\n", port, label)
	}

	for _, c := range []struct{ rest, want string }{
		{fmt.Sprintf(site, "") + "    labels:\n      shoal.http.sign-in: 'true'\n",
			`:6: error: service web: label "shoal.http.sign-in"`},
		{"    deploy:\n      labels:\n        - 'shoal.http.sign-in: true'\n",
			`:6: error: service web: label "shoal.http.sign-in: true"`},
		{fmt.Sprintf(site, "shoal.publish.from: private"), "use the middleware ipallowlist"},
		{fmt.Sprintf(site, "shoal.publish.from: any"), ""},
		{fmt.Sprintf(site, "") + "    labels: {" + login + "}\n", "name the middleware in traefik.http.routers."},
		{"    labels: {" + login + "}\n", ""},

		{withLabel("127.0.0.1:81:80", "shoal.publish.address: 10.0.0.0/8"),
			":4: error: services.web.ports: port 80 would not"},
		{withLabel("127.0.0.1:81:80", "shoal.publish.address: 127.0.0.1"), ""},
		{withLabel("81:80", "shoal.publish.address.80: 127.0.0.1"), "address.80 names no published port"},
		{"    ports: ['127.0.0.1::80', '[::1]:81:81', '82:82']\n", "give it a number"},
		{"    ports: ['127.0.0.1::80', '127.0.0.1:81-83:81-83/udp']\n", ""},

		{"    volumes: ['/a:/a:readonly']\n", "readonly would leave the mount writable"},
		{"    volumes: ['/a:/a:ro,readonly']\n", ""},

		{fmt.Sprintf(network, "labels: {shoal.egress: none}"), `:6: error: network n: label "shoal.egress"`},
		{fmt.Sprintf(network, "driver_opts: {encypted: ''}"), "would encrypt nothing"},
		{port + bridge("driver: bridge, ", "host_binding_ipv4: 127.0.0.1"), "give each port its address"},
		{port + bridge("", "host_binding_ipv4: 127.0.0.1"), "give each port its address"},
		{port + bridge("", "host_binding_ipv4: 0.0.0.0"), ""},
		{"    ports: ['127.0.0.1:81:80']\n" + bridge("", "host_binding_ipv4: 127.0.0.1"), ""},
		{port + "  db:\n    image: x\n" + bridge("", "host_binding_ipv4: 127.0.0.1"), ""},
		{second + bridge("driver: bridge, ", "enable_icc: 'false'"), "separate networks"},
		{bridge("name: shared, ", "enable_icc: 'false'"), "separate networks"},
		{bridge("driver: bridge, ", "enable_icc: 'false'"), ""},
		{bridge("", "enable_ip_masquerade: 'false'"), "internal: true"},
		{bridge("driver: bridge, internal: true, ", "enable_ip_masquerade: 'false'"), ""},
	} {
		o := Options{Files: writeFiles(t, nil, "services:\n  web:\n    image: x\n"+c.rest)}
		o.IsComposeMode = true
		_, err := Load("shop", o, io.Discard)
		if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got the error %v, want %q", c.rest, err, c.want)
		}

		o.AllowsIdleRestrictions = true
		if _, err := Load("shop", o, io.Discard); err != nil {
			t.Errorf("%s: got the error %v for a removal, want none", c.rest, err)
		}
	}
}

func TestWarningsNameWhatStaysOpen(t *testing.T) {
	for rest, want := range map[string]string{
		"network_mode: none": "keep their own network and outbound access: deploy with --mode compose",
		"deploy: {labels: {shoal.http: a.test}}, labels: [traefik.http.routers.r.middlewares=sso@docker]": "without " +
			`the middlewares "sso@docker"`,
	} {
		var out strings.Builder
		o := Options{Files: writeFiles(t, nil, "services: {web: {image: x, "+rest+"}}")}
		if _, err := Load("shop", o, &out); err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("%s: got %q and the error %v, want the warning %q", rest, out.String(), err, want)
		}
	}
}

// checkWarning loads services, and wants a warning with a text, or none if the text is empty.
func checkWarning(t *testing.T, services, want string) {
	t.Helper()

	var out strings.Builder
	o := Options{Files: writeFiles(t, nil, "services: {"+services+"}"), IsComposeMode: true}
	_, err := Load("shop", o, &out)
	if got := out.String(); err != nil || (got == "") != (want == "") || !strings.Contains(got, want) {
		t.Errorf("%s: got %q and the error %v, want the warning %q", services, got, err, want)
	}
}

func TestAccessCheckThatNoRouterUsesGetsAWarning(t *testing.T) {
	const (
		site      = "shoal.http: a.test, "
		router    = "traefik.http.routers.r.rule: 'Host(`b.test`)', "
		uses      = router + "traefik.http.routers.r.middlewares: 'zip, m@swarm', "
		login     = "traefik.http.middlewares.m.basicauth.users: 'ann:$$apr1$$shoal123$$qNA4U7e/2HwoWRLvZgt6q1'"
		allowlist = "traefik.http.middlewares.m.ipallowlist.sourcerange: 10.0.0.0/8"
		asks      = "traefik.http.middlewares.m.forwardauth.address: "
		warning   = "service web: the middleware m does not protect it"
	)
	for _, c := range []struct{ web, other, want string }{
		{site + login, "", warning},
		{router + allowlist, "", warning},
		{site + asks + "'http://other:9091/ok'", "", warning},
		{site + asks + "'http://shop_web:9091/ok'", "", ""},
		{site + "traefik.http.middlewares.m.compress: 'true'", "", ""},
		{uses + login, "", ""},
		{site + login, uses, ""},
		{login, "", ""},
	} {
		const services = "web: {image: x, deploy: {labels: {%s}}}, other: {image: x, deploy: {labels: {%s}}}"
		checkWarning(t, fmt.Sprintf(services, c.web, c.other), c.want)
	}
}

func TestPortForIPv4ThatAnswersIPv6GetsAWarning(t *testing.T) {
	for _, c := range []struct{ ports, labels, want string }{
		{"'0.0.0.0:81:80', '82:80'", "", "does not keep IPv6 clients from port 81:"},
		{"'0.0.0.0:81-82:81-82', '127.0.0.1:83:80'", "", "from port 81, 82:"},
		{"{host_ip: 0.0.0.0, target: 80}", "", "from port 80:"},
		{"'0.0.0.0:81:80', '[::]:81:80'", "", ""},
		{"'0.0.0.0:81:80'", "shoal.publish.from: 0.0.0.0/0", ""},
		{"'0.0.0.0:81:80'", "shoal.publish.address: 10.0.0.0/8", ""},
	} {
		checkWarning(t, "web: {image: x, ports: ["+c.ports+"], deploy: {labels: {"+c.labels+"}}}", c.want)
	}
}
