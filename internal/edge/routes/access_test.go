package routes

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
)

const (
	inShop   = " com.docker.stack.namespace=shop"
	inBlog   = " com.docker.stack.namespace=blog"
	signsIn  = " shoal.http.sign-in=true"
	balancer = " .services.lb.loadbalancer.server.port=80"
	usesLB   = " .routers.r.rule=Host(`a.test`) .routers.r.service=lb"
	borrows  = " .routers.r.rule=Host(`a.test`) .routers.r.service=b/lb"
)

func servedConsole() *cluster.Console {
	return &cluster.Console{Enabled: true, Spec: cluster.ConsoleSpec{Host: "ops.test", Port: 443}}
}

func TestAPreviewIsClosedByDefault(t *testing.T) {
	const (
		inPreview = " com.docker.stack.namespace=shop--a"
		web       = "shop--a_web shoal.http=a.test" + inPreview
	)
	site, public := []string{web}, []string{"web"}

	for name, tt := range map[string]struct {
		services            []string
		rules               cluster.PreviewSpec
		hasConsole, hasData bool
		want                string
	}{
		"no console":          {services: site, want: "preview"},
		"a console":           {services: site, hasConsole: true, want: "sign-in"},
		"--sign-in=false":     {site, cluster.PreviewSpec{SignIn: new(false)}, true, false, "preview"},
		"--login":             {site, cluster.PreviewSpec{Logins: []string{"kim:hash"}}, true, false, "kim"},
		"--public":            {site, cluster.PreviewSpec{Public: public}, true, false, "anyone"},
		"--public with data":  {site, cluster.PreviewSpec{Public: public}, false, true, "preview"},
		"--public of another": {site, cluster.PreviewSpec{Public: []string{"api"}}, false, false, "preview"},
		"a public service's own sign-in": {
			[]string{web + signsIn}, cluster.PreviewSpec{Public: public}, true, false, "sign-in",
		},
		"a public service's router to a tool": {
			[]string{"shop--a_web" + usesLB + inPreview, "shop--a_tool" + balancer + inPreview},
			cluster.PreviewSpec{Public: public}, false, false, "preview",
		},
	} {
		p := &cluster.Preview{ID: "shop--a", Parent: "shop", Name: "a", Domain: "test", Mark: "mark"}
		if tt.hasData {
			p.Copied = []string{"shop--a_db"}
		}
		console := servedConsole()
		console.Enabled = tt.hasConsole

		table := tableFor(t, tt.services, p, console, &cluster.PreviewRules{ID: "shop", Spec: tt.rules})
		e, got := table[len(table)-1], "anyone"
		switch {
		case e.Problem != "":
			got = e.Problem
		case len(e.Route.Middlewares) > 0:
			got, _, _ = strings.Cut(e.Route.Middlewares[0].BasicAuth.Users[0], ":")
		case e.Route.Access.SignIn:
			got = "sign-in"
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestAccess(t *testing.T) {
	paused := func() cluster.Object { return &cluster.Maintenance{ID: "shop", IsOn: true} }
	for name, tt := range map[string]struct {
		services []string
		record   cluster.Object
		want     string
	}{
		"the label":        {[]string{"a shoal.http=a.test" + signsIn + inShop}, servedConsole(), "[a] {true shop }"},
		"no stack":         {[]string{"a shoal.http=a.test" + signsIn}, servedConsole(), "[a] {true  }"},
		"false":            {[]string{"a shoal.http=a.test shoal.http.sign-in=false"}, servedConsole(), "[a] {false  }"},
		"a misspelled one": {[]string{"a shoal.http=a.test shoal.http.sign-in=ture"}, servedConsole(), "[a] {true  }"},
		"no console":       {[]string{"a shoal.http=a.test" + signsIn}, &cluster.Console{}, "needs the team's console"},
		"any host":         {[]string{"a .routers.r.rule=PathPrefix(`/`)" + signsIn}, servedConsole(), "with Host()"},
		"another service's router": {
			[]string{"a" + borrows + inBlog, "b" + balancer + signsIn + inShop}, servedConsole(), "[b] {true shop }",
		},
		"two sign-ins": {
			[]string{"a" + borrows + signsIn + inBlog, "b" + balancer + signsIn + inShop}, servedConsole(),
			"two stacks",
		},
		"an open twin": {
			[]string{"a shoal.http=a.test" + inBlog, "b shoal.http=a.test" + signsIn + inShop}, servedConsole(),
			"[a] {false  } | [b] {true shop } service a has the same rule",
		},

		"maintenance":  {[]string{"a shoal.http=a.test" + inShop}, paused(), "[a] {false  shop}"},
		"ended":        {[]string{"a shoal.http=a.test" + inShop}, &cluster.Maintenance{ID: "shop"}, "[a] {false  }"},
		"of another":   {[]string{"a shoal.http=a.test" + inBlog}, paused(), "[a] {false  }"},
		"shared route": {[]string{"a shoal.http=a.test" + inShop, "b shoal.http=a.test" + inBlog}, paused(), "[b] {false  }"},
		"of the owner": {[]string{"a" + borrows + inShop, "b" + balancer + inBlog}, paused(), "[b] {false  shop}"},
		"of the tasks": {[]string{"a" + borrows + inBlog, "b" + balancer + inShop}, paused(), "[b] {false  shop}"},
		"blocked":      {[]string{"a shoal.http=a.test" + signsIn + inShop}, paused(), "[a] {false  } responds with 503"},
	} {
		var rows []string
		for _, e := range tableFor(t, tt.services, tt.record) {
			if e.Service != ConsoleService {
				a := e.Route.Access
				access := fmt.Sprintf(" {%t %s %s} ", a.SignIn, a.Stack, a.Maintenance)
				rows = append(rows, strings.TrimSpace(fmt.Sprint(e.Route.Upstream.Services, access, e.Problem)))
			}
		}
		if got := strings.Join(rows, " | "); !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

// An older daemon drops the field Access, and an older edge ignores it.
func TestOlderEdgeServesNothingOnARouteWithAnAccess(t *testing.T) {
	services := []string{"a shoal.http=a.test" + signsIn + inBlog, "b shoal.http=b.test" + inShop, "c shoal.http=c.test"}
	snap := snapshotWith(t, services, servedConsole(), &cluster.Edge{Enabled: true},
		&cluster.Maintenance{ID: "shop", IsOn: true})

	for _, r := range Build(snap).Config(snap, Backends{}).Routes {
		isClosed := r.Name[0] == 'a' || r.Name[0] == 'b'
		if r.IsBlocked() {
			t.Errorf("%s is blocked for this version too", r.Name)
		}

		r.Access = httproute.Access{}
		if r.IsBlocked() != isClosed {
			t.Errorf("%s is blocked without its access: %t, want %t", r.Name, r.IsBlocked(), isClosed)
		}
	}
}

func TestRestoreBringsThePageOfTheLastMaintenance(t *testing.T) {
	idle := &cluster.Stack{ID: "shop", Outcomes: []cluster.Outcome{{State: cluster.RevisionRolling}}}
	restoring := idle.Clone().(*cluster.Stack)
	restoring.Rollout = &cluster.Rollout{Restore: &cluster.DataRestore{}}

	volume := func(source cluster.MoveSource) *cluster.Volume {
		return &cluster.Volume{ID: "v", Owners: []string{"stack shop"}, Moving: &cluster.VolumeMove{Source: source}}
	}

	for record, want := range map[cluster.Object]string{
		idle:                         "",
		restoring:                    "Back soon",
		volume(cluster.SourceCopy):   "",
		volume(cluster.SourceBackup): "Back soon",
	} {
		ended := &cluster.Maintenance{ID: "shop", Spec: cluster.MaintenanceSpec{Page: "Back soon"}}
		snap := snapshotWith(t, []string{"a shoal.http=a.test" + inShop}, &cluster.Edge{Enabled: true}, record, ended)

		c := Build(snap).Config(snap, Backends{})
		if got := c.Maintenance["shop"].Page; got != want || c.Routes[0].Blocked {
			t.Errorf("got the page %q for the route %+v, want %q and an open route", got, c.Routes[0], want)
		}
	}

	if !Outdates(store.Event{Kind: cluster.KindStack, Old: idle, New: restoring}) ||
		Outdates(store.Event{Kind: cluster.KindStack, Old: restoring, New: restoring}) {
		t.Error("want only the start and the end of a restore to outdate the table")
	}
}

func TestListAccessKnowsOnlyTheHostsOfRules(t *testing.T) {
	table := tableFor(t, []string{
		"a shoal.http=a.test,*.w.test" + signsIn,
		"b .routers.r.rule=Host(`b.test`) .routers.r.tls.domains[0].main=cert.test" + signsIn,
		"c shoal.http=open.test",
	}, servedConsole())

	known := []string{"a.test", "x.w.test", "b.test"}
	for _, host := range append(known, "cert.test", "open.test", "x.y.w.test", "ops.test", "other.test") {
		if got := len(table.ListAccess(host)) > 0; got != slices.Contains(known, host) {
			t.Errorf("%s has an access: %t, want %t", host, got, !got)
		}
	}
}
