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

func TestARouterDoesNotFallToALoadBalancerWithoutItsChecks(t *testing.T) {
	const (
		front      = "|stg_web .routers.o.rule=Host(`stg.test`) .routers.o.service=app"
		open       = "pay_app" + balancer + "|pay_web .routers.r.rule=Host(`pay.test`) .routers.r.service=app"
		production = open + " .routers.r.middlewares=gate" + narrowGate
		both       = production + "|stg_app" + balancer + front
		removed    = both + "|rm stg_app"
		otherPort  = " .services.app.loadbalancer.server.port=81"
	)
	second := strings.ReplaceAll("|stg_app"+balancer+front, "stg", "dev")

	for _, c := range []struct{ name, steps, want string }{
		{"removed", removed, "503"},
		{"its label is removed", both + "|stg_app", "503"},
		{"hidden", both + "|stg_app traefik.enable=false" + balancer, "503"},
		{"a third stack's is removed", "api_app" + otherPort + front + "|" + production + "|rm api_app", "503"},
		{"another copy loses its own", both + second + "|rm stg_app|rm dev_app|wiki_web", "503"},
		{"the lender goes and returns", removed + "|rm pay_web|rm pay_app|" + production, "503"},

		{"it returns", removed + "|stg_app" + balancer, "stg_app"},
		{"a third stack's returns", "api_app" + otherPort + front + "|" + production + "|rm api_app|api_app" +
			otherPort + "|rm pay_app", "api_app"},
		{"the router gets the check", removed + front + " .routers.o.middlewares=gate", "pay_app"},
		{"the router is renamed", removed + strings.ReplaceAll(front, ".o.", ".p."), "pay_app"},
		{"the router is created anew", removed + "|rm stg_web" + front, "pay_app"},
		{"the lender is open", open + "|stg_app" + balancer + front + "|rm stg_app", "pay_app"},
		{"the lender has only a port", "pay_app port shoal.publish.from=10.0.0.7" + balancer + "|stg_app" + balancer +
			front + "|rm stg_app", "pay_app"},
		{"it has always had both", production + "|api_app" + balancer + front + "|rm api_app", "pay_app"},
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

func TestAnOperatorsRemovalClosesARouter(t *testing.T) {
	w := newEdgeSwarm(t)
	w.want(w.takeStep("pay_app"+balancer+usesGate+narrowGate), "")
	w.want(w.takeStep("shop_app"+balancer), "")
	w.want(w.takeStep("shop_front .routers.o.rule=Host(`stg.test`) .routers.o.service=app"), "")
	w.want(w.Control.RemoveService(w.anna, "shop_app"), "")

	got := fmt.Sprint(control.DescribeBlockedRoutes(visible.To(w.anna), w.Replica(), "shop"))
	if !strings.Contains(got, "rename the router") || strings.Contains(got, "pay") {
		t.Errorf("got the problems %s, want advice that does not name the other stack", got)
	}
}

func TestADeployLetsNoThirdStacksRouterFallToALoadBalancerWithoutItsChecks(t *testing.T) {
	const port = "traefik.http.services.app.loadbalancer.server.port"

	for name, c := range map[string]struct {
		others, want string
		next         []string
	}{
		"it drops the label": {others: "pay_app" + balancer + usesGate + narrowGate, want: "503"},
		"it moves the label": {others: "wiki_web", next: []string{label(port, "82")}, want: "api_next"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newEdgeSwarm(t)
			submit := func(app, next []string) {
				guard := []string{
					router("a", "rule", "Host(`api.test`)"), router("a", "service", "app"), router("a", "middlewares", "own"),
					label("traefik.http.middlewares.own.ipallowlist.sourcerange", "10.0.0.0/24"),
				}
				w.want(errorOf(w.SubmitStack(w.root, "api", stackOf(
					shoalapi.SubmittedService{Spec: w.specWith("api_next", next...)},
					shoalapi.SubmittedService{Spec: w.specWith("api_app", app...)},
					shoalapi.SubmittedService{Spec: w.specWith("api_web", guard...)},
				))), "")
			}

			submit([]string{label(port, "81")}, nil)
			w.want(w.takeStep("stg_web .routers.o.rule=Host(`stg.test`) .routers.o.service=app"), "")
			w.want(w.takeStep(c.others), "")
			submit(nil, c.next)

			if got := w.listRouteTargets("stg.test"); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
