package stacks_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/edge/routes"
)

func TestARemovalLeavesAGuardedPathClosed(t *testing.T) {
	const (
		path    = " .routers.g.rule=Host(`pay.test`)&&PathPrefix(`/admin`)"
		guard   = path + " .routers.g.middlewares=gate" + narrowGate
		site    = "pay_web" + openSite
		removed = site + "|pay_admin" + guard + "|rm pay_admin"
	)

	for _, c := range []struct{ name, steps, want string }{
		{"a service of the stack", removed, "503"},
		{"another stack's", site + "|login_web" + guardsPath + "|rm login_web", "503"},
		{"a guard of the other scheme", site + "|login_web" + guardsPath + " .routers.g.tls=true|rm login_web", "503"},
		{"the site changes", removed + "|" + site + " shoal.http=www.pay.test", "503"},
		{"it returns without its router", removed + "|pay_admin", "503"},
		{"its middleware went first", site + "|pay_mw" + narrowGate + "|pay_admin" + path +
			" .routers.g.middlewares=gate|rm pay_mw|rm pay_admin", "503"},

		{"it returns", removed + "|pay_admin" + guard, "pay_admin"},
		{"the site takes the path", removed + "|" + site + " shoal.http=pay.test/admin", "pay_web"},
		{"the site takes the check", removed + "|" + site + " .routers.s.middlewares=gate" + narrowGate, ""},
		{"the stack goes, and returns without it", removed + "|rm pay_web|" + site, ""},
		{"the site goes first", site + "|pay_admin" + guard + "|rm pay_web|rm pay_admin", ""},
		{"a path without a check", site + "|pay_mw .middlewares.zip.compress=true|pay_admin" + path +
			" .routers.g.middlewares=zip|rm pay_admin", ""},
		{"a second guard stays", site + "|pay_admin" + guard + "|pay_new" + guard + "|rm pay_admin", "pay_new"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newEdgeSwarm(t)
			for step := range strings.SplitSeq(c.steps, "|") {
				w.want(w.takeStep(step), "")
			}
			if got := w.listRouteTargets("/admin"); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestARemovalClosesAPathThatAnotherProgramMayPassOn(t *testing.T) {
	const (
		guard    = " .routers.g.rule=Host(`pay.test`)&&PathPrefix(`/admin`) .routers.g.middlewares=gate" + narrowGate
		site     = " image=nginx .routers.s.rule=Host(`pay.test`)"
		catchAll = " image=nginx .routers.s.rule=PathPrefix(`/`)"
		backend  = "pay_app" + balancer
	)

	for _, c := range []struct{ name, steps, want string }{
		{"the guard was a proxy", "pay_web" + site + "|pay_gate" + guard + "|rm pay_gate", "503"},
		{"one of another stack", "pay_web network" + site + "|sso_gate network" + guard + "|rm sso_gate", "503"},
		{"the site is a proxy", backend + "|pay_web" + site + "|sso_gate" + guardsPath + "|rm sso_gate", "503"},
		{"the site is renamed", "pay_web network" + site + "|sso_gate network" + guard + "|rm sso_gate|pay_new" + site +
			"|rm pay_web", "503"},

		{"the site takes the path", "pay_web" + site + "|pay_gate" + guard + "|rm pay_gate|pay_web" + site +
			" shoal.http=pay.test/admin", "pay_web"},
		{"a tool that is apart from the site", "pay_web" + site + "|ops_tool network" + guard + "|rm ops_tool", ""},
		{"a page for unknown hosts", "ops_page network" + catchAll + "|pay_web network" + guard + "|rm pay_web", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newEdgeSwarm(t)
			shared := network.CreateRequest{Name: "shared", Driver: "overlay"}
			w.want(errorOf(w.Control.CreateNetwork(w.root, shared)), "")
			for step := range strings.SplitSeq(c.steps, "|") {
				w.want(w.takeStep(step), "")
			}
			if got := w.listRouteTargets("/admin"); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// findRouteTarget returns the service whose route gets a request such as "POST http://pay.test/a", or else a status.
func (w *twoStacks) findRouteTarget(request string) string {
	method, address, _ := strings.Cut(request, " ")
	u, err := url.Parse(address)
	w.want(err, "")

	for _, e := range routes.Build(w.Replica()) {
		rule, err := httproute.ParseRule(e.Route.Rule)
		w.want(err, "")

		hasScheme := map[string]bool{"http": e.Route.HTTP, "https": e.Route.HTTPS}[u.Scheme]
		switch {
		case !hasScheme || !rule.Match(&httproute.Request{Method: method, Host: u.Host, Path: u.Path}):
		case e.Route.Blocked:
			return "503"
		default:
			return e.Service
		}
	}
	return "404"
}

func TestAClosedRouteYieldsOnlyToRoutesThatNameAnAddress(t *testing.T) {
	const (
		site     = "pay_web" + openSite
		gate     = " .routers.g.middlewares=gate" + narrowGate
		guard    = ";pay_admin" + gate + " .routers.g.rule="
		remove   = ";rm pay_admin;"
		twoPaths = guard + "Host(`pay.test`)&&(PathPrefix(`/admin`)||PathPrefix(`/api`))" + remove
		twoHosts = guard + "Host(`o.test`)||Host(`pay.test`)&&PathPrefix(`/admin`)" + remove
		ranked   = guard + "Host(`pay.test`)&&PathPrefix(`/api`) .routers.g.priority=100" + remove
		api      = "pay_api .routers.a.rule=Host(`pay.test`)&&PathPrefix(`/api`)"
		v2       = "pay_v2 .routers.v.rule=Host(`pay.test`)&&PathPrefix(`/api/v2`)"
		pay      = "GET http://pay.test"
	)

	type targets = map[string]string
	for name, c := range map[string]struct {
		steps string
		want  targets
	}{
		"one of two paths": {site + twoPaths + api,
			targets{pay + "/api/x": "pay_api", pay + "/admin": "503", pay: "pay_web"}},
		"which is removed again": {site + twoPaths + api + ";rm pay_api", targets{pay + "/api/x": "503"}},
		"a host with a shorter name": {site + twoHosts + "ops_web .routers.o.rule=Host(`o.test`)",
			targets{"GET http://o.test/": "ops_web", "GET http://o.test/admin": "ops_web", pay + "/admin": "503"}},
		"a longer path": {site + ranked + v2, targets{pay + "/api/v2/x": "pay_v2", pay + "/api/v1": "503"}},
		"only an exact path": {site + twoPaths + strings.Replace(api, "PathPrefix", "Path", 1),
			targets{pay + "/api": "pay_api", pay + "/api/x": "503"}},
		"only one scheme": {site + ranked + v2 + " .routers.v.tls=true",
			targets{"GET https://pay.test/api/v2": "pay_v2", pay + "/api/v2": "503"}},
		"the site redirects the other": {site + " .routers.s.tls=true .routers.h.rule=Host(`pay.test`)" +
			" .routers.h.middlewares=up .middlewares.up.redirectscheme.scheme=https" +
			strings.Replace(ranked, remove, " .routers.g.tls=true"+remove, 1) + v2 + " .routers.v.tls=true",
			targets{pay + "/api/v2": "pay_web", "GET https://pay.test/api": "503"}},

		"the site outranks the new route": {site + " .routers.s.priority=90" + ranked + v2,
			targets{pay + "/api/v2": "503"}},
		"the site names the guarded root": {site + guard + "Host(`pay.test`)&&(Path(`/`)||PathPrefix(`/admin`))" +
			remove + v2, targets{pay + "/": "pay_web", pay + "/admin": "503"}},
		"a wider route with a condition": {site + " .routers.p.rule=Host(`pay.test`)&&Method(`POST`)" + twoPaths + api,
			targets{"POST http://pay.test/admin": "503"}},
		"the site's priority is raised": {site + twoPaths + site + " .routers.s.priority=900",
			targets{pay + "/admin": "503", pay + "/": "pay_web"}},
		"a wider route is added": {site + twoPaths + "pay_new .routers.n.rule=Host(`pay.test`) .routers.n.priority=900",
			targets{pay + "/admin": "503", pay + "/": "pay_new"}},
		"the site has always outranked it": {site + " .routers.s.priority=900" + twoPaths + v2,
			targets{pay + "/admin": "pay_web"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newEdgeSwarm(t)
			for step := range strings.SplitSeq(c.steps, ";") {
				w.want(w.takeStep(step), "")
			}
			for request, want := range c.want {
				if got := w.findRouteTarget(request); got != want {
					t.Errorf("%s: got %q, want %q", request, got, want)
				}
			}

			web, _ := w.Replica().ServiceByName("pay_web")
			if got := fmt.Sprint(control.EdgeWarnings(w.root, w.Replica(), web)); strings.Contains(got, "!(") {
				t.Errorf("got the warnings %s, want no rules of other services", got)
			}
		})
	}
}

func TestAClosedRouteDoesNotCallAnUnknownMiddlewareACheck(t *testing.T) {
	w := newEdgeSwarm(t)
	for _, step := range []string{
		"pay_web" + openSite,
		"pay_mw .middlewares.zip.compress=true",
		"pay_api .routers.a.rule=Host(`pay.test`)&&PathPrefix(`/api`) .routers.a.middlewares=zip",
		"rm pay_mw",
		"rm pay_api",
	} {
		w.want(w.takeStep(step), "")
	}

	web, _ := w.Replica().ServiceByName("pay_web")
	const want = "service pay_api may have guarded it"
	if got := fmt.Sprint(control.EdgeWarnings(w.root, w.Replica(), web)); !strings.Contains(got, want) {
		t.Errorf("got the warnings %s, want %q", got, want)
	}
}

func TestAnOperatorsRemovalLeavesAGuardedPathClosed(t *testing.T) {
	w := newEdgeSwarm(t)
	w.want(w.takeStep("shop_admin .routers.g.rule=Host(`shop.test`)&&PathPrefix(`/admin`)"+
		" .routers.g.tls=true .routers.g.middlewares=gate"+narrowGate), "")
	w.want(w.Control.RemoveService(w.anna, "shop_admin"), "")

	web, _ := w.Replica().ServiceByName("shop_web")
	warnings := fmt.Sprint(control.EdgeWarnings(w.anna, w.Replica(), web))
	if got := w.listRouteTargets("/admin"); got != "503" || !strings.Contains(warnings, "shop_admin") {
		t.Errorf("got %q and the warnings %s, want 503 because of shop_admin", got, warnings)
	}
	for entry := range w.Replica().AuditNewestFirst() {
		if entry.Object == cluster.KindEdge {
			t.Errorf("got the audit entry %+v, want none for the edge", entry)
		}
	}

	w.want(w.Control.RemoveService(w.anna, "shop_web"), "")
	if got := w.listRouteTargets("/admin"); got != "" {
		t.Errorf("without the stack: got %q, want no route", got)
	}
}

func TestADeployNamesThePathThatItNoLongerGuardsForAnotherStack(t *testing.T) {
	const (
		path  = " .routers.g.rule=Host(`pay.test`)&&PathPrefix(`/admin`)"
		guard = path + " .routers.g.middlewares=gate" + narrowGate
		site  = " image=nginx .routers.s.rule=Host(`pay.test`)"
		app   = "pay_app image=app" + balancer
	)

	for _, c := range []struct {
		name, steps string
		opens       bool
	}{
		{"the guard was a proxy", "pay_web network" + site + "|sso_gate network" + guard, true},
		{"the site is a proxy", app + "|pay_web" + site + "|sso_gate" + guardsPath, true},
		{"both have one backend", app + "|pay_web .routers.s.service=app" + site + "|sso_gate" + guardsPath, true},
		{"a proxy for the site's backend", app + " network|pay_web .routers.s.service=app" + site +
			"|sso_gate network" + guard, true},

		{"a tool that is apart from the site", "pay_web" + site + "|sso_gate network" + guard, false},
		{"a page for unknown hosts", "pay_web network image=nginx .routers.s.rule=PathPrefix(`/`)|sso_gate network" +
			guard, false},
		{"the site has the check", "pay_web network" + site + " .routers.s.middlewares=gate" + narrowGate +
			"|sso_gate network" + guard, false},
		{"a borrowed middleware is no check", "infra_mw .middlewares.zip.compress=true|pay_web network" + site +
			"|sso_gate network" + path + " .routers.g.middlewares=zip", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newEdgeSwarm(t)
			shared := network.CreateRequest{Name: "shared", Driver: "overlay"}
			w.want(errorOf(w.Control.CreateNetwork(w.root, shared)), "")
			for step := range strings.SplitSeq(c.steps, "|") {
				w.want(w.takeStep(step), "")
			}
			w.put(store.Create(&cluster.Stack{ID: "pay", IsProtected: true}))

			gate, _ := w.Replica().ServiceByName("sso_gate")
			w.want(errorOf(w.SubmitStack(w.root, "sso", stackOf(shoalapi.SubmittedService{Spec: gate.Spec}))), "")

			// The first deploy keeps the service without its router, and the second prunes it.
			var sub shoalapi.Submission
			for _, service := range []string{"sso_gate", "sso_other"} {
				sub = stackOf(shoalapi.SubmittedService{Spec: w.specWith(service)})
				_, err := w.SubmitStack(w.root, "sso", sub)
				if (err != nil) != c.opens || (c.opens && !strings.Contains(err.Error(), "pay.test/admin")) {
					t.Errorf("with only %s: got %v, want a refusal: %t", service, err, c.opens)
				}
			}

			sub.Allow = []string{shoalapi.AllowRestrictions}
			got, err := w.SubmitStack(w.root, "sso", sub)
			if err != nil || (c.opens &&
				!strings.Contains(fmt.Sprint(lossesOf(got.Findings)), "could reach pay.test/admin")) {
				t.Errorf("with --allow: got %+v and %v, want the path among the losses", got, err)
			}
		})
	}
}

func TestAProtectedSiteLetsAnotherProgramsGuardBeRemoved(t *testing.T) {
	w := newEdgeSwarm(t)
	w.want(w.takeStep("pay_app image=app"+balancer), "")
	w.want(w.takeStep("pay_web image=nginx .routers.s.rule=Host(`pay.test`)"), "")
	w.want(w.takeStep("sso_gate"+guardsPath), "")
	w.put(store.Create(&cluster.Stack{ID: "pay", IsProtected: true}))

	w.want(w.takeStep("rm sso_gate"), "")
	if got := w.listRouteTargets("/admin"); got != "503" {
		t.Errorf("got %q, want 503", got)
	}
}
