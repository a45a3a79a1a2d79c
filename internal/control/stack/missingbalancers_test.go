package stack_test

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/edge/routes"
)

// listRouteTargets returns, for each route whose rule has the text, its services or "503".
func (w *twoStacks) listRouteTargets(text string) string {
	var targets []string
	for _, e := range routes.Build(w.Replica()) {
		switch {
		case !strings.Contains(e.Route.Rule, text):
		case e.Route.Blocked:
			targets = append(targets, "503")
		default:
			targets = append(targets, strings.Join(e.Route.Upstream.Services, ","))
		}
	}
	return strings.Join(targets, " ")
}

func TestAnOperatorsRouterNamesOnlyASharedService(t *testing.T) {
	w := newEdgeSwarm(t)
	w.want(w.takeStep("pay_app"+balancer), "")
	w.want(w.takeStep("api_app shoal.shared=true"+balancer), "")
	borrow := func(service string) error {
		return w.deploy(w.anna, "shop_front", router("r", "rule", "Host(`stg.test`)"), router("r", "service", service),
			label("traefik.http.services.app.loadbalancer.server.port", "80"))
	}

	for _, service := range []string{"pay_app/app", "later_app/app"} {
		w.wantUnchanged(func() error { return borrow(service) }, "shoal.shared")
	}

	w.want(borrow("api_app/app"), "")
	if got := w.listRouteTargets("stg.test"); got != "api_app" {
		t.Errorf("got %q, want api_app", got)
	}
}
