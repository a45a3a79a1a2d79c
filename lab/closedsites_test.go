package lab_test

import (
	"net/http"
	"regexp"
	"testing"

	"shoal.dev/shoal/lab"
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
	tl := newTestLab(t, 2)
	tl.createSwarm(2, 2)
	file := tl.writeTempFile(siteAndTool)
	tl.shoal(1, "deploy", "-f", file)

	tl.wantRefusal(1, []string{"--yes"}, "edge", "enable", "--email", "ops@example.test",
		"--ca", "https://"+lab.Authority+"/dir")
	edge := tl.enableEdge(1, "--skip", "shop_grafana")
	edge.waitSite(1, edgeSite)
	tl.shoal(1, "deploy", "-f", file)
	plain := shopLab{edgeLab: edge}
	plain.waitForPlainStatus("grafana.lan", http.StatusNotFound)

	tl.shoal(1, "stack", "previews", "shop", "--domain", previewDomain[1:])
	out := tl.shoal(1, "deploy", "-f", file, "--preview", "a")
	password := regexp.MustCompile(`user preview, password (\w+)`).FindStringSubmatch(out)
	if password == nil {
		t.Fatalf("got\n%s\nwant a password", out)
	}

	visitor, host := previewLab{followLab: followLab{testLab: tl}, edge: edge}, "web-a"+previewDomain
	visitor.waitPage(host, "401 Unauthorized")
	visitor.waitPage("preview:wrong@"+host, "401 Unauthorized")
	visitor.waitPage("preview:"+password[1]+"@"+host, "200 OK")

	tl.shoal(1, "stack", "previews", "shop", "--public", "web")
	visitor.waitPage(host, "200 OK")
	plain.waitForPlainStatus("grafana-a"+previewDomain, http.StatusUnauthorized)

	tl.shoal(1, "console", "serve", "--self-signed")
	plain.waitForPlainStatus("grafana-a"+previewDomain, http.StatusFound) // on to the sign-in

	tl.shoal(1, "service", "update", "--label-add", "shoal.edge=true", "shop_grafana")
	plain.waitForPlainStatus("grafana.lan", http.StatusOK)
}
