package routes

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// tableFor returns the table for services given as "NAME LABEL...". A leading dot stands for traefik.http.
func tableFor(t *testing.T, services []string, more ...cluster.Object) Table {
	return Build(snapshotWith(t, services, more...))
}

func snapshotWith(t *testing.T, services []string, more ...cluster.Object) *store.Snapshot {
	s := store.New()
	s.SetProposer(store.NewLocal(s))
	for _, o := range more {
		_, err := s.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.Create(o)); return nil })
		if err != nil {
			t.Fatal(err)
		}
	}

	for _, text := range services {
		fields := strings.Fields(strings.ReplaceAll(text, " .", " traefik.http."))
		svc := &cluster.Service{}
		svc.ID, svc.Spec.Name, svc.Spec.Labels = fields[0], fields[0], map[string]string{}
		for _, label := range fields[1:] {
			key, value, _ := strings.Cut(label, "=")
			svc.Spec.Labels[key] = value
		}

		_, err := s.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.Create(svc)); return nil })
		if err != nil {
			t.Fatal(err)
		}
	}

	return s.Snapshot()
}

func describe(e *Entry) string {
	text := fmt.Sprintf("%v:%d", e.Route.Upstream.Services, e.Route.Upstream.Port)
	for _, m := range e.Route.Middlewares {
		if m.ForwardAuth != nil {
			text += " auth=" + m.ForwardAuth.Service
		} else {
			text += " " + m.AddPrefix.Prefix
		}
	}

	if e.Route.Blocked {
		text = "blocked"
	}
	return text + "; " + strings.TrimPrefix(e.Problem, "responds with 503: ")
}

func TestBuild(t *testing.T) {
	const (
		router = "a .routers.r.rule=Host(`a.test`)"
		usesM  = router + " .routers.r.middlewares=m@docker"
		prefix = " .middlewares.m.addprefix.prefix="
		inS    = " com.docker.stack.namespace=s"
		inT    = " com.docker.stack.namespace=t"
		usesLB = " .routers.r.rule=Host(`a.test`) .routers.r.service=lb"
		lb     = " .services.lb.loadbalancer.server.port=81"
		auth   = usesM + " com.docker.stack.namespace=s .middlewares.m.forwardauth.address="
	)

	for name, tt := range map[string]struct{ services, want []string }{
		"no labels": {[]string{"a"}, nil},
		"wildcards last": {
			[]string{"a shoal.http=*.a.test", "b shoal.http=*.a.test/api", "c shoal.http=c.a.test"},
			[]string{"[c]", "[b]", "[a]"},
		},
		"longer path first": {
			[]string{"a shoal.http=a.test", "b shoal.http=a.test/api",
				"c .routers.r.rule=Host(`a.test`)&&PathPrefix(`/api/v2`)"},
			[]string{"[c]", "[b]", "[a]"},
		},
		"unreadable keeps its paths": {
			[]string{"a shoal.http=a.test",
				"b .routers.r.rule=Host(`a.test`)&&Path(`/b`) .middlewares.m.plugin.x=1 shoal.http=a.test/c"},
			[]string{"blocked; label", "blocked; label", "[a]"},
		},
		"middlewares win a tie": {
			[]string{usesM + prefix + "/a shoal.http=http://a.test"},
			[]string{"[a]:80 /a;", "[a]:80; service a has the same rule"},
		},
		"identical routes share": {[]string{"a shoal.http=a.test", "b shoal.http=a.test"}, []string{"[a b]:80;"}},
		"older wins": {[]string{"a shoal.http=a.test", "b shoal.http=a.test=81"},
			[]string{"[a]:80;", "[b]:81; service a has the same rule"}},
		"another's tasks": {[]string{router + " .routers.r.service=s", "b .services.s.loadbalancer.server.port=81"},
			[]string{"[b]:81;"}},
		"another's middleware": {[]string{usesM, "b" + prefix + "/b", "c" + prefix + "/b"}, []string{"[a]:80 /b;"}},
		"own middleware first": {[]string{usesM + prefix + "/a", "b" + prefix + "/b"}, []string{"[a]:80 /a;"}},
		"ambiguous": {[]string{usesM, "b" + prefix + "/b", "c" + prefix + "/c"},
			[]string{"blocked; services b and c define"}},
		"own stack's middleware first": {[]string{usesM + inS, "b" + prefix + "/b" + inT, "c" + prefix + "/c" + inS},
			[]string{"[a]:80 /c;"}},
		"another stack's middleware": {[]string{usesM + inS, "b" + prefix + "/b" + inT}, []string{"[a]:80 /b;"}},
		"own stack's tasks first": {[]string{"a" + usesLB + inS, "b" + lb + inT, "c" + lb + inS},
			[]string{"[c]:81;"}},
		"blue and green with one router": {
			[]string{"a" + usesLB + inS, "b" + lb + inS, "c" + usesLB + inT, "d" + lb + inT},
			[]string{"[b d]:81;"},
		},
		"blue gives way to green": {
			[]string{"a" + usesLB + inS, "c" + usesLB + inT, "d" + lb + inT}, []string{"[d]:81;"},
		},
		"staging lacks its tasks": {
			[]string{"a" + usesLB + inS, "b .routers.r.rule=Host(`b.test`)" + lb + inT},
			[]string{`blocked; load balancer "lb" is not defined in the router's stack`, "[b]:81;"},
		},
		"a stack's tasks for no stack": {[]string{"a" + usesLB, "b" + lb + inT}, []string{"blocked; load balancer"}},
		"no stack's tasks for a stack": {[]string{"a" + usesLB + inS, "b" + lb}, []string{"blocked; load balancer"}},
		"a named service": {
			[]string{router + " .routers.r.service=d/LB" + lb + inS, "b" + lb + inS, "d" + lb + inT, "e" + lb + inT},
			[]string{"[d]:81;"},
		},
		"a named service is missing": {
			[]string{router + " .routers.r.service=d/lb" + inS, "b" + lb + inS},
			[]string{`blocked; load balancer "lb" is not defined by service d`},
		},
		"half a name": {[]string{router + " .routers.r.service=/lb"}, []string{"blocked; labels"}},
		"missing":     {[]string{usesM}, []string{`blocked; middleware "m" is not defined`}},
		"chain": {[]string{usesM + " .middlewares.m.chain.middlewares=n,n .middlewares.n.addprefix.prefix=/n"},
			[]string{"[a]:80 /n /n;"}},
		"chain of itself": {[]string{usesM + " .middlewares.m.chain.middlewares=m,m"},
			[]string{"blocked; more than 64"}},
		"auth in the stack": {[]string{auth + "http://sso:1", "s_sso shoal.edge=true"},
			[]string{"[a]:80 auth=s_sso;"}},
		"auth outside":        {[]string{auth + "https://sso.test"}, []string{"[a]:80 auth=;"}},
		"auth off the mesh":   {[]string{auth + "http://sso", "sso"}, []string{"blocked; forwardauth cannot reach"}},
		"auth missing":        {[]string{auth + "http://sso"}, []string{"blocked; forwardauth names"}},
		"unreadable":          {[]string{"a traefik.tcp.x=1"}, []string{`[]:0; label "traefik.tcp.x"`}},
		"unknown entry point": {[]string{router + " .routers.r.entrypoints=internal"}, []string{"blocked; labels"}},
		"no label stands in for the file": {
			[]string{router + " .routers.r.middlewares=m@file .middlewares.m@file.addprefix.prefix=/a"},
			[]string{`blocked; middleware "m@file" needs`},
		},
	} {
		var got []string
		for _, e := range tableFor(t, tt.services) {
			got = append(got, describe(e))
		}

		if !slices.EqualFunc(got, tt.want, strings.HasPrefix) {
			t.Errorf("%s: %q, want %q", name, got, tt.want)
		}
	}
}

func TestOnlyNamesWithHTTPSNeedCertificates(t *testing.T) {
	hosts := tableFor(t, []string{"a shoal.http=a.test,a.test/b,http://b.test,192.0.2.7"}).CertificateHosts()
	if len(hosts) != 1 || !hosts["a.test"] {
		t.Error(hosts)
	}
}

func TestLargeMiddlewaresBlockOnlyTheirService(t *testing.T) {
	const router = " .routers.r.rule=Path(`/`) .routers.r.middlewares=m"
	large := " .middlewares.m.addprefix.prefix=/" + strings.Repeat("x", maxCopiedBytes/2)
	table := tableFor(t, []string{"a" + router + ",m" + large, "b" + router})
	if a, b := table[0].Route, table[1].Route; !a.Blocked || a.Middlewares != nil || b.Blocked {
		t.Errorf("a: %q, b: %q", table[0].Problem, table[1].Problem)
	}
}
