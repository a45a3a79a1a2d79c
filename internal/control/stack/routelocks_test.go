package stack_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/edge/routes"
)

// findRouteTarget returns the service whose route gets a request such as "POST http://pay.test/a", or else a status.
func findRouteTarget(t testing.TB, snap *store.Snapshot, request string) string {
	method, address, _ := strings.Cut(request, " ")
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}

	for _, e := range routes.Build(snap) {
		rule, err := httproute.ParseRule(e.Route.Rule)
		if err != nil {
			t.Fatal(err)
		}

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

func TestARemovalLeavesALockedPathClosed(t *testing.T) {
	const (
		path    = " .routers.g.rule=Host(`pay.test`)&&PathPrefix(`/admin`)"
		guard   = path + " .routers.g.middlewares=gate" + narrowGate
		site    = "pay_web" + openSite
		removed = site + "|pay_admin" + guard + "|rm pay_admin"
	)

	for _, c := range []struct{ name, steps, want string }{
		{"a service of the stack", removed, "503"},
		{"another stack's", site + "|login_web" + guard + "|rm login_web", "503"},
		{"the site changes", removed + "|" + site + " shoal.http=www.pay.test", "503"},
		{"it returns without its router", removed + "|pay_admin", "503"},
		{"its middleware went first", site + "|pay_mw" + narrowGate + "|pay_admin" + path +
			" .routers.g.middlewares=gate|rm pay_mw|rm pay_admin", "503"},
		{"the site returns first", removed + "|rm pay_web|" + site, "503"},

		{"it returns", removed + "|pay_admin" + guard, "pay_admin"},
		{"the site takes the check", removed + "|" + site + " .routers.s.middlewares=gate" + narrowGate, "pay_web"},
		{"a path without a check", site + "|pay_mw .middlewares.zip.compress=true|pay_admin" + path +
			" .routers.g.middlewares=zip|rm pay_admin", "pay_web"},
		{"a second check stays", site + "|pay_admin" + guard + "|pay_new" + guard + "|rm pay_admin", "pay_new"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newEdgeSwarm(t)
			for step := range strings.SplitSeq(c.steps, "|") {
				w.want(w.takeStep(step), "")
			}
			if got := findRouteTarget(t, w.Replica(), "GET http://pay.test/admin"); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
			if got := findRouteTarget(t, w.Replica(), "GET http://pay.test/"); got != "pay_web" {
				t.Errorf("got %q for the rest of the site", got)
			}
		})
	}
}

func TestAnOperatorUnlocksWhatHisRemovalHasBlocked(t *testing.T) {
	w := newEdgeSwarm(t)
	w.want(w.takeStep("shop_admin .routers.g.rule=Host(`shop.test`)&&PathPrefix(`/admin`)"+
		" .routers.g.tls=true .routers.g.middlewares=gate"+narrowGate), "")
	w.want(w.Control.RemoveService(w.anna, "shop_admin"), "")

	const command = "shoal unlock --stack shop shop.test/admin"
	blocked := control.DescribeBlockedRoutes(visible.To(w.anna), w.Replica(), "shop")
	if got := fmt.Sprint(blocked); !strings.Contains(got, command) {
		t.Errorf("got the blocked routes %s, want %q", got, command)
	}

	request := shoalapi.UnlockRequest{Stack: "shop", Addresses: []string{"https://Shop.test/admin/"}}
	out, err := w.Control.Unlock(w.anna, request)
	w.want(err, "")
	if got := findRouteTarget(t, w.Replica(), "GET https://shop.test/admin"); got != "shop_web" ||
		len(out.Opened) != 1 {
		t.Errorf("got %q and %+v, want the site", got, out)
	}

	for entry := range w.Replica().AuditNewestFirst() {
		if entry.Action != "unlock" || entry.Name != "shop.test/admin" {
			t.Errorf("got the audit entry %+v, want that of the unlock", entry)
		}
		break
	}
}

func TestLocksOutlastADisabledEdge(t *testing.T) {
	w := newEdgeSwarm(t)
	w.moveEdge("node.role==manager")
	w.want(w.takeStep("rm bank_web"), "")
	w.want(w.takeStep("pay_web"+usesGate+narrowGate), "")
	w.want(w.DisableEdge(w.root), "")
	w.want(w.takeStep("pay_web .routers.r.rule=Host(`pay.test`)"), "")

	enable := func() error {
		return w.EnableEdge(w.root, cluster.EdgeSpec{Email: "a@pay.test", CA: "https://ca.test"})
	}
	w.wantUnchanged(enable, "\n  shoal unlock pay.test\n")
	w.want(errorOf(w.Control.Unlock(w.root, shoalapi.UnlockRequest{Addresses: []string{"pay.test"}})), "")
	w.want(enable(), "")
}

// routedWith gives a service the router r, and if the subnet is not "" an allowlist.
func routedWith(rule, subnet string) specOption {
	return func(s *swarm.ServiceSpec) {
		s.Labels["traefik.http.routers.r.rule"] = rule
		if subnet != "" {
			s.Labels["traefik.http.routers.r.middlewares"] = "m"
			s.Labels["traefik.http.middlewares.m.ipallowlist.sourcerange"] = subnet
		}
	}
}

const (
	wholeSite, adminPath = "Host(`a.test`)", "Host(`a.test`) && PathPrefix(`/admin`)"
	subnetLabel          = "traefik.http.middlewares.m.ipallowlist.sourcerange"
)

func (r stackRig) wantRoute(path, want string) {
	r.Helper()
	if got := findRouteTarget(r, r.Store.Snapshot(), "GET http://a.test"+path); got != want {
		r.Errorf("%s: got %q, want %q", path, got, want)
	}
}

func TestARollbackCarriesBackOnlyAMissingClass(t *testing.T) {
	rollBack := map[string]func(stackRig){
		"stack rollback": stackRig.rollBackStack,
		"service rollback": func(r stackRig) {
			s := r.service("s_web")
			_, err := r.control.UpdateService(r.Context(), s.ID, s.Version.Index, s.Spec,
				control.UpdateOptions{Rollback: "previous"})
			if err != nil {
				r.Fatal(err)
			}
			r.pass()
		},
	}

	for name, command := range rollBack {
		for earlier, want := range map[string]string{"": "10.0.0.1", "10.0.0.0/8": "10.0.0.0/8"} {
			t.Run(name+" to "+earlier, func(t *testing.T) {
				withStacks(t, func(r stackRig) {
					r.write(store.Create(&cluster.Edge{Enabled: true}))
					r.submit(part("web", 1, routedWith(wholeSite, earlier)))
					r.submit(part("web", 2, routedWith(wholeSite, "10.0.0.1")))
					command(r)
					r.want("s_web.1=1")
					r.wantLabel("s_web", subnetLabel, want)
					r.wantRoute("/", "s_web")
				})
			})
		}
	}
}

func TestANewPathIsClosedWhileItsServiceWaits(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.write(store.Create(&cluster.Edge{Enabled: true}))
		r.submit(part("admin", 1), part("web", 1))
		r.submit(part("web", 1, routedWith(wholeSite, "")),
			part("admin", 2, routedWith(adminPath, "10.0.0.1"), migrating))
		if got := findRouteTarget(r, r.Store.Snapshot(), "GET http://a.test/admin"); got == "s_web" {
			r.Error("the site serves the path without its allowlist")
		}

		r.end("s_admin.pre-start.1", 0)
		r.wantRoute("/admin", "s_admin")
		r.wantRoute("/", "s_web")
	})
}

func TestWhatAFailedRevisionLeavesLocked(t *testing.T) {
	site := part("web", 1, routedWith(wholeSite, ""))
	for name, c := range map[string]struct {
		failed []shoalapi.SubmittedService
		want   string
	}{
		"a path that only it had": {
			[]shoalapi.SubmittedService{site, part("admin", 1, routedWith(adminPath, "10.0.0.1"), stalling)}, "s_web"},
		"the site in another service": {
			[]shoalapi.SubmittedService{part("web", 1),
				part("admin", 1, routedWith(wholeSite, "10.0.0.1"), stalling)}, "503"},
	} {
		withStallingTasks(t, name, func(r stackRig) {
			r.write(store.Create(&cluster.Edge{Enabled: true}))
			r.submit(site)
			r.submit(c.failed...)
			r.failTask("s_admin", swarm.TaskStateStarting, cluster.FindingOutOfMemory)
			r.wantRoute("/admin", c.want)
		})
	}
}
