package stacks_test

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/visible"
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

func TestACopyOfAStackDoesNotGetTheOriginalsTasks(t *testing.T) {
	const (
		front      = " .routers.r.rule=Host(`stg.test`) .routers.r.service=app"
		production = "pay_app" + balancer + "|pay_web .routers.r.rule=Host(`pay.test`) .routers.r.service=app"
		both       = production + "|stg_app" + balancer + "|stg_web" + front
	)

	for _, c := range []struct{ name, steps, want string }{
		{"not created yet", production + "|stg_web" + front, "503"},
		{"removed", both + "|rm stg_app", "503"},
		{"hidden", both + "|stg_app traefik.enable=false" + balancer, "503"},
		{"a third stack has the name too", production + "|wiki_app" + balancer + "|stg_web" + front, "503"},

		{"created later", production + "|stg_web" + front + "|stg_app" + balancer, "stg_app"},
		{"another service borrows", production + "|stg_gate" + front, "pay_app"},
		{"another router borrows", production + "|stg_web" + strings.ReplaceAll(front, ".r.", ".o."), "pay_app"},
		{"two copies borrow", "api_app" + balancer + "|pay_web .routers.r.rule=Host(`pay.test`) " +
			".routers.r.service=app|stg_web" + front, "api_app"},
		{"moved to a stack of its own", "stg_app" + balancer + "|stg_web" + front + "|api_app" + balancer +
			"|rm stg_app", "api_app"},
		{"blue gives way to green", "blue_app" + balancer + "|blue_web" + front + "|green_app" + balancer +
			"|green_web" + front + "|rm blue_app", "green_app"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newEdgeSwarm(t)
			for step := range strings.SplitSeq(c.steps, "|") {
				w.want(w.takeStep(step), "")
			}
			if got := w.listRouteTargets("stg.test"); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestARouterWaitsForTheLoadBalancerOfItsFiles(t *testing.T) {
	w := newEdgeSwarm(t)
	w.want(w.takeStep("wiki_app"+balancer), "")

	web := shoalapi.SubmittedService{
		Spec: w.specWith("stg_web", router("r", "rule", "Host(`stg.test`)"), router("r", "service", "app")),
	}
	app := shoalapi.SubmittedService{
		Spec: w.specWith("stg_app", label("traefik.http.services.app.loadbalancer.server.port", "80")),
	}
	w.want(errorOf(w.SubmitStack(w.root, "stg", stackOf(web, app))), "")
	w.want(w.takeStep("rm stg_app"), "")

	problems := fmt.Sprint(control.DescribeBlockedRoutes(visible.To(w.root), w.Replica(), "stg"))
	if got := w.listRouteTargets("stg.test"); got != "503" || !strings.Contains(problems, "missing in stack stg") {
		t.Errorf("after the removal: got %q and %s, want 503", got, problems)
	}

	w.want(errorOf(w.SubmitStack(w.root, "stg", stackOf(web))), "")
	if got := w.listRouteTargets("stg.test"); got != "wiki_app" {
		t.Errorf("with files that borrow it: got %q, want wiki_app", got)
	}
}

func TestAProtectedLenderLetsADeployedCopyBeRemoved(t *testing.T) {
	w := newEdgeSwarm(t)
	w.want(w.takeStep("pay_app"+balancer), "")
	w.want(w.takeStep("pay_web .routers.r.service=app"+usesGate+narrowGate), "")
	w.put(store.Create(&cluster.Stack{ID: "pay", IsProtected: true}))

	web := shoalapi.SubmittedService{
		Spec: w.specWith("stg_web", router("o", "rule", "Host(`stg.test`)"), router("o", "service", "app")),
	}
	app := shoalapi.SubmittedService{
		Spec: w.specWith("stg_app", label("traefik.http.services.app.loadbalancer.server.port", "80")),
	}
	w.want(errorOf(w.SubmitStack(w.root, "stg", stackOf(app, web))), "")

	w.want(w.takeStep("rm stg_app"), "")
	if got := w.listRouteTargets("stg.test"); got != "503" {
		t.Errorf("got %q, want 503", got)
	}
}
