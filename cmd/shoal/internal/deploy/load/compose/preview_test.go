package compose

import (
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestFitPreview(t *testing.T) {
	p := &shoalapi.Preview{Preview: cluster.Preview{ID: "s--a", Parent: "s", Name: "a"}, Shared: []string{"mail"}}
	p.Domain = "p.test"
	files := writeProject(t, `-- 1.yaml --
services:
  api:
    image: a
    ports: ["81:3000"]
    command: serve --url https://production.test
    pre_start: [{command: "warm production.test"}]
    environment: {COOKIE: .production.test, API: "api-${SHOAL_PREVIEW}.${SHOAL_PREVIEW_DOMAIN}"}
    volumes: ["/etc/localtime:/production"]
    deploy: {labels: {shoal.http: production.test/api, shoal.canary: "1"}}
  web:
    image: a
    env_file: [web.env, absent.env]
    environment: {URL: "https://production.test/x", KEY: "${KEY:-unset}"}
    secrets: [file, variable, command, outside]
    networks: [proxy, mail]
    volumes: ["data:/data"]
    deploy:
      labels:
        traefik.http.routers.web.rule: Host("production.test") || Host("www.production.test")
        traefik.http.routers.web.middlewares: zip@swarm,sso@file
        traefik.http.routers.web.tls.domains[0].main: "*.production.test"
        traefik.http.middlewares.zip.compress: "true"
secrets:
  file: {file: absent}
  variable: {environment: ABSENT}
  command: {x-command: "false"}
  outside: {external: true}
networks: {proxy: {external: true}, mail: {external: true}}
volumes: {data: {name: pg, driver_opts: {type: nfs, device: ":/production"}}}
-- .env --
KEY=production
-- web.env --
MODE=production
-- web.env.preview --
MODE=trial`)

	s, err := Load(p.ID, Options{Files: files, IsComposeMode: true, Preview: p}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	s.FitPreview(func(string, string) {})

	got := string(toJSON(t, s))
	for _, want := range []string{
		"web-a.p.test/api=3000", "web2-a.p.test", "URL=https://web-a.p.test/x", "s--a_zip,sso@file", "MODE=trial",
		"KEY=unset", `"s--a_pg"`, `"s--a_proxy"`, `"mail"`, `"s--a_outside"`, "routers.s--a_web.rule",
		"COOKIE=.web-a.p.test", "API=api-a.p.test", `"s--a_mail-own"`,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s in it", got, want)
		}
	}
	if strings.Contains(got, "production") || strings.Contains(got, "canary") || len(s.Secrets)+len(s.SecretCommands()) > 0 {
		t.Errorf("got %s, want nothing of production's", got)
	}
}

// fitOneService returns the labels that a service with the settings gets in a preview that allows the egress list.
func fitOneService(t *testing.T, settings, egress string) map[string]string {
	t.Helper()
	p := &shoalapi.Preview{Preview: cluster.Preview{ID: "s--a", Parent: "s", Name: "a", Domain: "p.test"}}
	p.Egress = egress
	files := writeProject(t, "-- 1.yaml --\nservices: {web: {image: a, "+settings+"}}")
	s, err := Load(p.ID, Options{Files: files, IsComposeMode: true, Preview: p}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}

	s.FitPreview(func(string, string) {})
	return s.Services[0].Labels
}

func TestPreviewKeepsTheTimeZoneThatItMayMount(t *testing.T) {
	c := &swarm.ContainerSpec{Mounts: []mount.Mount{
		{Type: mount.TypeBind, Source: "/etc/localtime"},
		{Type: mount.TypeBind, Source: "/etc/timezone", ReadOnly: true},
		{Type: mount.TypeBind, Source: "/usr/share/zoneinfo", ReadOnly: true},
	}}

	if lost := fitTimeZone(c); len(c.Mounts) != 1 || len(lost) != 1 {
		t.Errorf("got %v, lost %q; want one mount and one loss", c.Mounts, lost)
	}
}

func TestPreviewRoutesOnlyPublicPorts(t *testing.T) {
	for _, tt := range []struct{ ports, labels, want string }{
		{`"81:80"`, "", "web-a.p.test=80"},
		{`"0.0.0.0:81:80"`, "", "web-a.p.test=80"},
		{`"127.0.0.1:81:80"`, "", ""},
		{`"127.0.0.1:81:80", "82:3000"`, "", "web-a.p.test=3000"},
		{`"81:80"`, "shoal.publish.address: 10.0.0.0/8", ""},
		{`"81:80"`, "shoal.publish.from: 203.0.113.7", ""},
		{`"81:80"`, "shoal.publish.from: any", "web-a.p.test=80"},
		{`"81:80", "82:3000"`, "shoal.publish.from.81: none", "web-a.p.test=3000"},
		{`"127.0.0.1:81:80"`, "shoal.http: shop.test", "web-a.p.test=80"},
	} {
		labels := fitOneService(t, "ports: ["+tt.ports+"], deploy: {labels: {"+tt.labels+"}}", "public")
		if got := labels["shoal.http"]; got != tt.want {
			t.Errorf("%s with {%s}: got the route %q, want %q", tt.ports, tt.labels, got, tt.want)
		}
	}
}

func TestPreviewNeverWidensEgress(t *testing.T) {
	for _, tt := range []struct{ own, allowed, want string }{
		{"any", "public", "public"},
		{"none", "public", "none"},
		{"none", "none", "none"},
		{"public", "none", "none"},
		{"public,10.0.0.5", "public", "public"},
		{"10.0.0.5:5432", "public", "none"},
		{"10.0.0.5:5432", "", "none"},
		{"public", "public,10.0.0.5", "public"},
		{"10.0.0.5:5432,10.1.0.0/16", "public,10.0.0.0/24,10.1.0.9", "10.0.0.5:5432,10.1.0.9"},
	} {
		labels := fitOneService(t, `deploy: {labels: {shoal.egress: "`+tt.own+`"}}`, tt.allowed)
		if got := labels[cluster.LabelEgress]; got != tt.want {
			t.Errorf("%q within %q: got %q, want %q", tt.own, tt.allowed, got, tt.want)
		}
	}
}

func TestPreviewBuildsAndConfigsLackProductionsValues(t *testing.T) {
	p := &shoalapi.Preview{Preview: cluster.Preview{ID: "s--a", Parent: "s", Name: "a", Domain: "p.test"}}
	files := writeProject(t, `-- 1.yaml --
services:
  web:
    build: {context: ., args: {API: "https://shop.test/api"}}
    env_file: .env.prod
    configs: [site]
    deploy: {labels: {shoal.http: shop.test}}
  backup: {image: a, profiles: [ops], env_file: [{path: backup.vars}]}
configs: {site: {content: "server_name shop.test;"}}
secrets: {key: {file: real.key}}
-- 2.yaml --
services: {web: {env_file: !override [.env.preview]}}
secrets: {key: {file: test.key}}
-- .env.preview --
A=b`)

	s, err := Load(p.ID, Options{Files: files, IsComposeMode: true, Preview: p}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	s.FitPreview(func(string, string) {})

	for _, place := range []string{"build argument API of web", "config site"} {
		if got := s.Texts()[place]; !strings.Contains(got, "web-a.p.test") {
			t.Errorf("%s is %q, want the preview's host name", place, got)
		}
	}

	isWithheld := map[string]bool{".env.prod": true, "backup.vars": true, "real.key": true, ".env.preview": false}
	for name, want := range isWithheld {
		got := slices.ContainsFunc(s.WithheldFiles(), func(path string) bool { return filepath.Base(path) == name })
		if got != want {
			t.Errorf("%s is withheld: got %v, want %v", name, got, want)
		}
	}
}
