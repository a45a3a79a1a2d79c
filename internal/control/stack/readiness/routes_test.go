package readiness

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestListRequests(t *testing.T) {
	const router, middleware = "traefik.http.routers.a.", "traefik.http.middlewares.m."
	for name, c := range map[string]struct {
		labels     map[string]string
		path, want string
	}{
		"a site":       {labels: map[string]string{"shoal.http": "a.test=3000"}, want: "https a.test / 3000"},
		"plain HTTP":   {labels: map[string]string{"shoal.http": "http://a.test/api"}, want: "http a.test /api 80"},
		"a wildcard":   {labels: map[string]string{"shoal.http": "http://*.a.test"}, want: "http www.a.test / 80"},
		"another path": {labels: map[string]string{"shoal.http": "a.test"}, path: "/?a", want: "https a.test /?a 80"},
		"both schemes": {
			labels: map[string]string{
				"shoal.http":    "http://a.test",
				router + "rule": "Host(`a.test`)",
				router + "tls":  "true",
			},
			want: "https a.test / 80",
		},
		"a rewritten path": {
			labels: map[string]string{
				router + "rule":                     "Host(`a.test`) && PathPrefix(`/api`)",
				router + "entrypoints":              "web",
				router + "middlewares":              "m,n",
				middleware + "stripprefix.prefixes": "/api",

				"traefik.http.middlewares.n.addprefix.prefix": "/v1",
			},
			want: "http a.test /v1/ 80",
		},
		"a rule for one method": {labels: map[string]string{router + "rule": "Host(`a.test`) && Method(`POST`)"}},
		"a blocked route": {
			labels: map[string]string{router + "rule": "Host(`a.test`)", router + "middlewares": "m"},
		},
	} {
		var got []string
		for _, r := range listRequests(nil, &swarm.ServiceSpec{Name: "web", Labels: c.labels}, c.path) {
			scheme := map[bool]string{false: "http", true: "https"}[r.IsSecure]
			got = append(got, fmt.Sprint(scheme, " ", r.Host, " ", r.Path, " ", r.Port))
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got the requests %q, want %q", name, got, c.want)
		}
	}
}

func TestAPortGetsARequestOnlyIfItIsSaidToServeHTTP(t *testing.T) {
	snap := plantest.New(t).Store.Snapshot()
	for name, c := range map[string]struct {
		labels map[string]string
		want   string
	}{
		"no label":     {},
		"two ports":    {map[string]string{cluster.LabelReadyHTTP: "80, 81"}, "80/ 81/"},
		"another path": {map[string]string{cluster.LabelReadyHTTP: "80", cluster.LabelReadyPath: "/a"}, "80/a"},
		"off":          {map[string]string{cluster.LabelReadyHTTP: "80", cluster.LabelReadyPath: "off"}, ""},
	} {
		spec := &swarm.ServiceSpec{Name: "web", Labels: c.labels}
		spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 5432}}}

		var got []string
		for _, r := range listAll(snap, spec, c.labels) {
			got = append(got, fmt.Sprint(r.Port, r.Path))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got the requests %q, want %q", name, got, c.want)
		}
	}
}
