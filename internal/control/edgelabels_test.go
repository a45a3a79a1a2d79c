package control_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
)

const traefikFile = "http: {middlewares: {zip: {compress: {}}, geo: {plugin: {}}, all: {chain: {middlewares: [geo]}}}}"

func routedSpec(name string, pairs ...string) swarm.ServiceSpec {
	s := labeledSpec(name, "traefik.http.routers.r.rule", "Host(`"+name+".test`)")
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		s.Labels["traefik.http."+key] = value
	}
	return s
}

func checkEdgeError(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func createTraefikConfig(t *testing.T, c *control.Control) cluster.EdgeSpec {
	_, err := c.CreateConfig(t.Context(),
		swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "dynamic"}, Data: []byte(traefikFile)})
	checkEdgeError(t, err, "")

	settings := edgeSpec
	settings.TraefikConfig = "dynamic"
	settings.EntryPoints.HTTPS = []string{"public"}
	return settings
}

func TestLabelsNeedWhatTheyNameInTheEdgesSettings(t *testing.T) {
	c, _ := newEdgeControl(t)
	create := func(pair, want string) {
		t.Helper()
		_, err := c.CreateService(t.Context(), routedSpec("web", pair, "routers.r.tls=true"), control.UpdateOptions{})
		checkEdgeError(t, err, want)
	}

	checkEdgeError(t, c.EnableEdge(t.Context(), edgeSpec), "")
	create("routers.r.middlewares=zip@file", "--traefik-config")
	create("routers.r.entrypoints=public", "--https-entrypoint")

	missing := edgeSpec
	missing.TraefikConfig = "dynamic"
	checkEdgeError(t, c.EnableEdge(t.Context(), missing), "config dynamic not found")
	checkEdgeError(t, c.EnableEdge(t.Context(), createTraefikConfig(t, c)), "")

	create("routers.r.middlewares=gone@file", "does not define")
	create("routers.r.middlewares=all@file", `does not support "plugin"`)
	create("routers.r.middlewares=zip@file", "")
	checkEdgeError(t, c.EnableEdge(t.Context(), edgeSpec), "service web") // as an older client would send

	status, err := c.Edge(t.Context())
	if err != nil || len(status.Warnings) != 1 || !strings.Contains(status.Warnings[0], "geo@file") {
		t.Errorf("%+v, %v, want a warning about geo@file", status, err)
	}
}

func TestTheEdgesConfigStaysUsable(t *testing.T) {
	c, _ := newEdgeControl(t)
	checkEdgeError(t, c.EnableEdge(t.Context(), createTraefikConfig(t, c)), "")
	mustCreate(t, c, routedSpec("web", "routers.r.middlewares=zip@file"))

	for text, want := range map[string]string{
		"http: [": "cannot use config dynamic",
		"http: {middlewares: {other: {compress: {}}}}": "service web needs",
		"[http.middlewares.zip.compress]":              "",
	} {
		_, err := c.RotateConfig(t.Context(), "dynamic", []byte(text))
		checkEdgeError(t, err, want)
	}

	checkEdgeError(t, c.RemoveConfig(t.Context(), "dynamic"), "in use by the edge")
	checkEdgeError(t, c.DisableEdge(t.Context()), "")
	checkEdgeError(t, c.RemoveConfig(t.Context(), "dynamic"), "")
}

func TestLabelsWithoutEffectOnTheEdgeAreNamed(t *testing.T) {
	c, _ := newEdgeControl(t)
	checkEdgeError(t, c.EnableEdge(t.Context(), edgeSpec), "")

	for want, service := range map[string]swarm.ServiceSpec{
		`"traefik.mine" has no effect`: labeledSpec("a", "traefik.mine", "1"),
		`rulesyntax" has no effect`:    routedSpec("b", "routers.r.rulesyntax=v2"),
		"raw-path has no effect":       labeledSpec("c", "shoal.http.raw-path", "true"),
		"--trusted-proxy": routedSpec("d", "routers.r.middlewares=m",
			"middlewares.m.ipallowlist.sourcerange=::1", "middlewares.m.ipallowlist.ipstrategy.depth=1"),
	} {
		created, err := c.CreateService(t.Context(), service, control.UpdateOptions{})
		if err != nil || !strings.Contains(strings.Join(created.Warnings, ""), want) {
			t.Errorf("%s: %+v, %v, want %q", service.Name, created, err, want)
		}
	}
}

func TestTheEdgeListsPatternsOfHosts(t *testing.T) {
	for rule, want := range map[string]string{
		"HostRegexp(`.+\\.a\\.test`)":             `~.+\.a\.test`,
		"Host(`a.test`) || HostRegexp(`b`)":       "a.test ~b",
		"Host(`a.test`) && HostRegexp(`b`)":       "a.test",
		"HostRegexp(`b`) || Path(`/`)":            "* ~b",
		"!HostRegexp(`b`) && PathPrefix(`/else`)": "*",
	} {
		c, _ := newEdgeControl(t)
		checkEdgeError(t, c.EnableEdge(t.Context(), edgeSpec), "")
		mustCreate(t, c, routedSpec("web", "routers.r.rule="+rule))

		status, _ := c.Edge(t.Context())
		var hosts []string
		for _, r := range status.Routes {
			hosts = append(hosts, r.Host)
		}
		if got := strings.Join(hosts, " "); got != want {
			t.Errorf("%s: %s, want %s", rule, got, want)
		}
	}
}
