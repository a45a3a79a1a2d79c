package stacks_test

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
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
