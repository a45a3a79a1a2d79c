package network_test

import (
	"net/http"
	"regexp"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

const siteAndTool = `name: shop
services:
  web:
    image: hello:1
    deploy: {labels: {shoal.http: www.example.test}}
  grafana:
    image: hello:1
    deploy: {labels: {traefik.http.routers.grafana.rule: 'Host("grafana.lan")'}}
`

// TestSitesAreClosedByDefault sends a stranger's requests to an internal Traefik's service, and to a preview.
func TestSitesAreClosedByDefault(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 2)
	file := tl.WriteTempFile(siteAndTool)
	tl.CLI(1, "deploy", "-f", file)

	tl.WantRefusal(1, []string{"--yes"}, "edge", "enable", "--email", "ops@example.test",
		"--ca", "https://"+lab.Authority+"/dir")
	edge := tl.EnableEdge(1, "--skip", "shop_grafana")
	edge.WaitSite(1, e2e.EdgeSite)
	tl.CLI(1, "deploy", "-f", file)
	plain := e2e.ShopLab{EdgeLab: edge}
	plain.WaitForPlainStatus("grafana.lan", http.StatusNotFound)

	tl.CLI(1, "stack", "previews", "shop", "--domain", e2e.PreviewDomain[1:])
	out := tl.CLI(1, "deploy", "-f", file, "--preview", "a")
	password := regexp.MustCompile(`user preview, password (\w+)`).FindStringSubmatch(out)
	if password == nil {
		t.Fatalf("got\n%s\nwant a password", out)
	}

	visitor, host := e2e.PreviewLab{FollowLab: e2e.FollowLab{TestLab: tl}, Edge: edge}, "web-a"+e2e.PreviewDomain
	visitor.WaitPage(host, "401 Unauthorized")
	visitor.WaitPage("preview:wrong@"+host, "401 Unauthorized")
	visitor.WaitPage("preview:"+password[1]+"@"+host, "200 OK")

	tl.CLI(1, "stack", "previews", "shop", "--public", "web")
	visitor.WaitPage(host, "200 OK")
	plain.WaitForPlainStatus("grafana-a"+e2e.PreviewDomain, http.StatusUnauthorized)

	tl.CLI(1, "console", "serve", "--self-signed")
	plain.WaitForPlainStatus("grafana-a"+e2e.PreviewDomain, http.StatusFound) // on to the sign-in

	tl.CLI(1, "service", "update", "--label-add", "shoal.edge=true", "shop_grafana")
	plain.WaitForPlainStatus("grafana.lan", http.StatusOK)
}
