package compose

import (
	"io"
	"strings"
	"testing"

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

	s, err := Load(p.ID, Options{Files: files, Reading: ReadingCompose, Preview: p}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	s.FitPreview(func(uint32) bool { return true }, func(string, string) {})

	got := string(toJSON(t, s))
	for _, want := range []string{
		"web-a.p.test/api=3000", "web2-a.p.test", "URL=https://web-a.p.test/x", "s--a_zip,sso@file", "MODE=trial",
		"KEY=unset", `"s--a_pg"`, `"s--a_proxy"`, `"mail"`, `"s--a_outside"`, "routers.s--a_web.rule",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s in it", got, want)
		}
	}
	if strings.Contains(got, "production") || strings.Contains(got, "canary") || len(s.Secrets)+len(s.SecretCommands()) > 0 {
		t.Errorf("got %s, want nothing of production's", got)
	}
}
